package logevent

// Events of the memory that clients share.
var (
	BudgetFull = define("memory.budget_full", "Clients need more of a memory budget than it has, so those that "+
		"need the most are waiting. The record names the budget and the client that holds the most. It is logged at "+
		"most once a minute for each budget.")
	KafkaClientStalled = define("kafka.client_stalled", "A Kafka connection was closed because its client had "+
		"stopped in the middle of a request or response: for 30 s, or for 10 s while others waited for its memory.")
)
