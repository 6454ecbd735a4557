//! The Java classes of Kafka whose behavior is built in, so that a setting may name them.

use super::reasons::{AUTHORIZER, OTHER_CLASS, ZOOKEEPER_AUTHORIZER};

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const SECURITY_PACKAGE: &str = "org.apache.kafka.common.security.";

/// Returns why `setting` cannot name `class`; `None` if it can, or if it is not a class setting.
pub(super) fn refusal(setting: &str, class: &str) -> Option<&'static str> {
    let built_in: &[&str] = match setting {
        _ if class.is_empty() => return None,
        "authorizer.class.name" => {
            return match class {
                STANDARD_AUTHORIZER => None,
                "kafka.security.authorizer.AclAuthorizer"
                | "kafka.security.auth.SimpleAclAuthorizer" => Some(ZOOKEEPER_AUTHORIZER),
                _ => Some(AUTHORIZER),
            };
        }
        "principal.builder.class" => &["authenticator.DefaultKafkaPrincipalBuilder"],
        "sasl.login.callback.handler.class" => &[
            "oauthbearer.OAuthBearerLoginCallbackHandler",
            "oauthbearer.secured.OAuthBearerLoginCallbackHandler",
        ],
        "sasl.oauthbearer.jwt.retriever.class" => &[
            "oauthbearer.DefaultJwtRetriever",
            "oauthbearer.ClientCredentialsJwtRetriever",
            "oauthbearer.FileJwtRetriever",
        ],
        "sasl.oauthbearer.jwt.validator.class" => &[
            "oauthbearer.DefaultJwtValidator",
            "oauthbearer.BrokerJwtValidator",
        ],
        "sasl.server.callback.handler.class" => &[
            "oauthbearer.OAuthBearerValidatorCallbackHandler",
            "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
            "plain.internals.PlainServerCallbackHandler",
        ],
        "ssl.engine.factory.class" => &["ssl.DefaultSslEngineFactory"],
        _ => return None,
    };
    let name = class.strip_prefix(SECURITY_PACKAGE);
    (!name.is_some_and(|it| built_in.contains(&it))).then_some(OTHER_CLASS)
}
