package logread

const (
	// defaultMaxWaiting is how many FETCH frames may wait for new messages in one Fetcher. Each takes about
	// waitingFetchBytes of memory.
	defaultMaxWaiting = 1 << 19
	waitingFetchBytes = 640
	// maxReadyFetches bounds the open FETCH frames that had something to read when they arrived.
	maxReadyFetches = 1 << 16
	// reservedFetches is how many fetches a connection may open even if others have exhausted those limits.
	reservedFetches = 16
)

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
	countByClass     [fetchClassCount]int
	partitionsBySink map[Sink]map[*Partition]struct{}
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
	open := a.partitionsBySink[f.sink]
	if _, repeated := open[f.partition]; repeated {
		return "this connection already has a FETCH for the partition; wait for its response"
	}
	if a.countByClass[class] >= limit && len(open) >= reservedFetches {
		return tooMany
	}
	if a.partitionsBySink == nil {
		a.partitionsBySink = map[Sink]map[*Partition]struct{}{}
	}
	if open == nil {
		open = map[*Partition]struct{}{}
		a.partitionsBySink[f.sink] = open
	}
	open[f.partition] = struct{}{}
	f.class = class
	a.countByClass[class]++
	return ""
}

// release undoes admit.
func (a *fetchAdmission) release(f *fetch) {
	if f.class == unlimitedFetch {
		return
	}
	a.countByClass[f.class]--
	open := a.partitionsBySink[f.sink]
	delete(open, f.partition)
	if len(open) == 0 {
		delete(a.partitionsBySink, f.sink)
	}
}
