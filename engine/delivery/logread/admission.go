package logread

const (
	// defaultMaxWaiting is how many FETCH frames may wait for new messages in one Fetcher. Each takes about
	// waitingFetchBytes of memory.
	defaultMaxWaiting = 1 << 19
	waitingFetchBytes = 704
	// maxReadyFetches bounds the open FETCH frames that had something to read when they arrived.
	maxReadyFetches = 1 << 16
	// reservedFetches is how many fetches a connection may open even if others have exhausted those limits.
	reservedFetches = 16
)

// MaxWaitingIn returns the Fetcher.MaxWaiting that fits in the given memory.
func MaxWaitingIn(bytes int64) int {
	return int(min(max(bytes/waitingFetchBytes, 1), defaultMaxWaiting))
}

// fetchClass says which limit a fetch counts toward.
type fetchClass uint8

const (
	// A Watcher's fetches are not limited here, because the listener that sends them has budgets of its own.
	unlimitedFetch fetchClass = iota
	waitingFetch
	readyFetch
	fetchClassCount
)

// fetchAdmission limits the FETCH frames that are open. Those that wait for new messages have a limit of their own, so
// idle consumers never cause the refusal of a read.
type fetchAdmission struct {
	countByClass [fetchClassCount]int
	connections  map[Sink]*connection // those with open fetches
}

// admit counts f as open, or returns why it is refused. mayWait says whether its client is willing to wait.
func (a *fetchAdmission) admit(f *fetch, maxWaiting int, mayWait bool) (refusal string) {
	if _, direct := f.sink.(Watcher); direct {
		return ""
	}
	class, limit, tooMany := readyFetch, maxReadyFetches, "too many FETCH requests are in progress; retry later"
	if mayWait && !f.isReady() {
		class, limit, tooMany = waitingFetch, maxWaiting, "too many FETCH requests are waiting; retry later"
	}
	conn := a.connections[f.sink]
	if conn == nil {
		conn = &connection{sink: f.sink, partitions: map[*Partition]struct{}{}}
	}
	if _, repeated := conn.partitions[f.partition]; repeated {
		return "this connection already has a FETCH for the partition; wait for its response"
	}
	if a.countByClass[class] >= limit && len(conn.partitions) >= reservedFetches {
		return tooMany
	}
	if a.connections == nil {
		a.connections = map[Sink]*connection{}
	}
	a.connections[f.sink] = conn
	conn.partitions[f.partition] = struct{}{}
	f.class, f.conn = class, conn
	a.countByClass[class]++
	return ""
}

// release undoes admit.
func (a *fetchAdmission) release(f *fetch) {
	if f.class == unlimitedFetch {
		return
	}
	a.countByClass[f.class]--
	delete(f.conn.partitions, f.partition)
	if len(f.conn.partitions) == 0 {
		delete(a.connections, f.sink)
	}
}
