package port

// minBatchFlush is the number of connections from which flushing them together is worth its setup.
const minBatchFlush = 4

// BatchFlusher is a Client whose listener can write to many connections with one system call.
type BatchFlusher interface {
	// FlushAll is Flush for each of clients, which may be of any kind and may repeat.
	FlushAll(clients []Client)
}

// FlushAll flushes the connections, with one system call if there are enough of them and their listener supports it.
func FlushAll(clients []Client) {
	for i, c := range clients {
		if len(clients)-i >= minBatchFlush {
			if f, ok := c.(BatchFlusher); ok {
				f.FlushAll(clients[i:])
				return
			}
		}
		c.Flush()
	}
}
