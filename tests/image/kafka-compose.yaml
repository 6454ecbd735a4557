# A file as people write it for Apache Kafka's image, with only the image changed.
x-image: &image ringmain:0.6.0

services:
  kafka:
    image: *image
    ports: ["127.0.0.1:9094:9094"]
    environment:
      CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qg
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092,HOST://localhost:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
    healthcheck:
      test: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092 >/dev/null && nc -z localhost 9092
      interval: 1s

  setup:
    image: *image
    depends_on:
      kafka: {condition: service_healthy}
    command:
      - sh
      - -ec
      - |
        cub kafka-ready -b kafka:9092 1 60
        /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --create --if-not-exists --topic records --partitions 3 --replication-factor 1
        echo record | kafka-console-producer --broker-list kafka:9092 --topic records
        sh /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --list | grep -x records
        /kafka/bin/kafka-console-consumer.sh --bootstrap-server kafka:9092 --topic records --from-beginning --max-messages 1
