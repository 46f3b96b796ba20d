package metrics

import "github.com/mortarmq/mortarmq/net/admin"

// Memory describes the memory limit and its budgets.
func Memory(m *admin.Memory) []admin.Counter {
	counters := []admin.Counter{
		gauge("mortarmq_memory_limit_bytes", m.LimitBytes, "All memory that the process may use."),
		gauge("mortarmq_memory_heap_limit_bytes", m.HeapLimitBytes, "The part of the memory limit for the heap."),
		gauge("mortarmq_memory_heap_live_bytes", m.HeapLiveBytes, "Heap in use after the last garbage collection."),
		gauge("mortarmq_memory_socket_bytes", m.SocketBytes, "Kernel memory of the clients' TCP sockets."),
		gauge("mortarmq_memory_budgets_limit_bytes", m.BudgetsLimitBytes, "The part of the heap that all budgets share."),
	}
	for _, b := range m.Budgets {
		for _, c := range []admin.Counter{
			gauge("mortarmq_budget_used_bytes", b.UsedBytes, "Memory that clients hold of a budget."),
			gauge("mortarmq_budget_limit_bytes", b.LimitBytes,
				"The size of a memory budget, including its reserve. It falls while other budgets hold much."),
			gauge("mortarmq_budget_waiting_clients", int64(b.Waiting), "Clients that wait for a memory budget."),
			counter("mortarmq_budget_waits_total", b.Waits,
				"Times that a client had to wait or retry because a memory budget was full."),
		} {
			c.Budget = b.Name
			counters = append(counters, c)
		}
	}
	return counters
}
