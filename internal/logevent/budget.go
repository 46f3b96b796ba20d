package logevent

// Events of the memory that clients share.
var (
	BudgetFull = define("memory.budget_full", "Clients need more of a memory budget than it has, so those that "+
		"need the most are waiting. The record names the budget and who holds the most. It is logged at "+
		"most once a minute for each budget.")
	MemoryAssigned      = define("memory.assigned", "The memory limit, its source, and how it is divided.")
	MemoryLimitMismatch = define("memory.limit_mismatch", "The settings do not fit the memory limit, so a crowd of clients "+
		"could take the broker beyond it. The record says what to change.")
	MemoryLimitExceeded = define("memory.limit_exceeded", "Topics, groups, ids and connections alone need more than "+
		"the limit leaves for the heap. The broker goes beyond the limit, and a container may be killed.")
	MemoryCreationRefused = define("memory.creation_refused", "A topic, partition, group or member was refused "+
		"because it does not fit in memory. Delete unused ones, or raise the limit. It is logged at most once a minute.")
	MemoryStateTooLarge = define("memory.state_too_large", "The stored topics and groups do not fit in this node's "+
		"memory. It loads them anyway, and may be killed. The record says how much memory it needs.")
	KafkaClientStalled = define("kafka.client_stalled", "A Kafka connection was closed because its client had "+
		"stopped in the middle of a request or response: for 30 s, or for 10 s while others waited for its memory.")
)
