// What the memory budgets are for. TestConsole_ExplainsEveryMemoryBudget compares this list with a broker's.

/** @type {Record<string, string>} */
const explanations = {
  publish_queue: "Publishes that wait for this shard. When it is full, producers of the busiest topics slow down.",
  client_uploads: "Requests that are still arriving at the client port. When it is full, publishes wait.",
  client_small_uploads: "Small requests that are still arriving. When it is full, they use client_uploads.",
  client_publishes: "Large publishes, and batches being validated. When it is full, producers wait or retry.",
  client_output: "Deliveries and responses that clients have not read. When it is full, deliveries pause.",
  client_logins: "Requests of clients that have not logged in. When it is full, such clients are disconnected.",
  kafka_logins: "Requests of Kafka clients that have not logged in. When it is full, such clients are disconnected.",
  kafka_produce: "Produce requests of up to 2 MiB. When it is full, Kafka producers wait.",
  kafka_huge_produce: "Produce requests above 2 MiB. When it is full, their producers wait.",
  kafka_split_batches: "Kafka batches that are divided by their due times. When it is full, their producers wait.",
  kafka_small_requests: "Kafka requests of up to 16 KiB. When it is full, further ones wait.",
  kafka_other_requests: "Larger Kafka requests other than Produce. When it is full, further ones wait.",
  kafka_fetch: "Records on their way to Kafka consumers. When it is full, responses shrink and then wait.",
  kafka_read_ahead: "Records read for a Kafka consumer's next fetch. When it is full, they are read on request.",
  kafka_waiting: "Kafka consumers that wait for new messages. When it is full, further ones poll.",
  gateway_sessions: "Sessions of HTTP, RocketMQ and share group clients. When it is full, new ones are refused.",
  gateway_receipts: "Unacknowledged jobs of HTTP, RocketMQ and share group workers. When it is full, they get no more.",
  gateway_deliveries: "Jobs on their way to HTTP, RocketMQ and share group workers. When it is full, receives wait.",
  gateway_responses: "HTTP and RocketMQ responses being written. When it is full, receives get fewer messages.",
  gateway_uploads: "Large HTTP and RocketMQ requests still arriving. When it is full, they use gateway_requests.",
  gateway_requests: "HTTP and RocketMQ requests in progress. When it is full, further ones wait and may be refused.",
};

/**
 * Says what a budget holds, and what happens when it is full. A node of a later release may have unknown ones.
 * @param {string} name ends with a number if each shard has such a budget
 */
export const explainBudget = (name) => explanations[name.replace(/_\d+$/, "")] ?? "";
