package admin

// Memory describes a node's memory limit, and what uses it.
type Memory struct {
	LimitBytes        int64    `json:"limit_bytes" doc:"All memory that the process may use"`
	Source            string   `json:"source" doc:"Where the limit comes from: memory_limit_bytes, cgroup or host"`
	Warning           string   `json:"warning,omitempty" doc:"Why the settings do not fit the limit, and what to change"`
	ResidentBytes     int64    `json:"resident_bytes" doc:"Memory that the process occupies"`
	SocketBytes       int64    `json:"socket_bytes" doc:"Kernel memory of the clients' TCP sockets, which is not part of resident_bytes"`
	ShardLimitBytes   int64    `json:"shard_limit_bytes" doc:"Off-heap memory that each shard may use"`
	HeapLimitBytes    int64    `json:"heap_limit_bytes" doc:"The part of the limit that is left for the heap"`
	HeapLiveBytes     int64    `json:"heap_live_bytes" doc:"Heap in use after the last garbage collection"`
	BudgetsLimitBytes int64    `json:"budgets_limit_bytes" doc:"The part of the heap that the budgets share"`
	BudgetsUsedBytes  int64    `json:"budgets_used_bytes" doc:"What the budgets hold of it"`
	Budgets           []Budget `json:"budgets"`
}

// Budget is the memory that clients share for one purpose.
type Budget struct {
	Name       string `json:"name"`
	UsedBytes  int64  `json:"used_bytes"`
	LimitBytes int64  `json:"limit_bytes" doc:"It falls while other budgets hold much"`
	Full       bool   `json:"full" doc:"Clients wait, or over nine tenths are in use"`
	Waiting    int    `json:"waiting" doc:"Clients that wait now"`
	Waits      uint64 `json:"waits" doc:"Times that a client had to wait or retry"`
	Holder     string `json:"holder,omitempty" doc:"The client, user or topic that holds the most, if that is known"`
	HeldBytes  int64  `json:"held_bytes,omitempty" doc:"What the holder holds"`
}
