package logread

// maxPooledFetches bounds each kind of fetch in a fetchPool.
const maxPooledFetches = 256

// fetchPool keeps finished fetches for reuse. Each belongs to one Fetcher, because the callback of a cancelled read may
// still look at the iterator that started it.
type fetchPool struct{ watches, reads []*fetch }

// readingFetch is a fetch and its iterator, in one allocation.
type readingFetch struct {
	fetch    fetch
	iterator Iterator
}

// getWatch returns a zeroed fetch. A watch reads nothing, and saves about half the memory by having no iterator.
func (p *fetchPool) getWatch() *fetch {
	if len(p.watches) == 0 {
		return new(fetch)
	}
	return takeLast(&p.watches)
}

// getRead returns a zeroed fetch that has a zeroed iterator.
func (p *fetchPool) getRead() *fetch {
	if len(p.reads) == 0 {
		r := new(readingFetch)
		r.fetch.iter = &r.iterator
		return &r.fetch
	}
	return takeLast(&p.reads)
}

func takeLast(list *[]*fetch) *fetch {
	last := len(*list) - 1
	f := (*list)[last]
	(*list)[last] = nil
	*list = (*list)[:last]
	return f
}

// put takes over a closed fetch.
func (p *fetchPool) put(f *fetch) {
	*f = fetch{iter: f.iter}
	list := &p.watches
	if f.iter != nil {
		*f.iter, list = Iterator{}, &p.reads
	}
	if len(*list) < maxPooledFetches {
		*list = append(*list, f)
	}
}
