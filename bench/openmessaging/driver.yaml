# A driver file for the OpenMessaging Benchmark's Kafka driver. See docs/reference/openmessaging.md.
name: MortarMQ
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver

# For a standalone broker, set this and min.insync.replicas to 1.
replicationFactor: 3

# MortarMQ flushes before it responds, with or without flush.messages. Apache Kafka does so only with it.
topicConfig: |
  min.insync.replicas=2
  flush.messages=1

commonConfig: |
  bootstrap.servers=127.0.0.1:9092

# A batching delay would count as latency. Batches still form while earlier requests are in flight.
producerConfig: |
  acks=all
  enable.idempotence=true
  linger.ms=0

# The benchmark waits for a first message, which it may publish before a consumer has joined.
consumerConfig: |
  auto.offset.reset=earliest
  enable.auto.commit=true
