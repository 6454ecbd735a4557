import type { ComponentChildren } from "preact";
import { Icon, type IconName } from "./Icon";

interface NoticeProps {
  tone: "warning" | "critical" | "neutral";
  icon?: IconName;
  children: ComponentChildren;
}

export function Notice({ tone, icon = "alert", children }: NoticeProps) {
  return (
    <div class={`notice ${tone}`} role={tone === "critical" ? "alert" : "status"}>
      <Icon name={icon} />
      <div>{children}</div>
    </div>
  );
}

/** Stands in for content that is absent. */
export function Empty(props: {
  icon?: IconName;
  title: string;
  action?: ComponentChildren;
  children?: ComponentChildren;
}) {
  return (
    <div class="empty">
      <Icon name={props.icon ?? "empty"} />
      <strong>{props.title}</strong>
      {props.children && <p>{props.children}</p>}
      {props.action}
    </div>
  );
}
