package port

// minClientsForBatchFlush is the smallest number of connections for which one batched flush is cheaper than separate
// ones.
const minClientsForBatchFlush = 4

// BatchFlusher is a Client whose listener can write to many connections with one system call.
type BatchFlusher interface {
	// FlushAll has the effect of calling Flush on each of the clients. The list may contain duplicates, and clients of
	// other listeners.
	FlushAll(clients []Client)
}

// FlushAll flushes the connections, with one system call if there are enough of them and their listener supports it.
func FlushAll(clients []Client) {
	for i, c := range clients {
		if len(clients)-i >= minClientsForBatchFlush {
			if f, ok := c.(BatchFlusher); ok {
				f.FlushAll(clients[i:])
				return
			}
		}
		c.Flush()
	}
}
