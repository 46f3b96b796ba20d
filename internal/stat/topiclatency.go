package stat

import "sync/atomic"

const topicsPerPage = 256

// TopicHistograms has a Histogram for each topic id that has had an event. Any goroutine may use it, and none takes a
// lock. The zero value is empty.
type TopicHistograms struct {
	pages [1 << 16 / topicsPerPage]atomic.Pointer[topicPage]
}

type topicPage [topicsPerPage]atomic.Pointer[Histogram]

// Ensure returns the histogram of a topic, which it allocates on first use.
func (t *TopicHistograms) Ensure(topic uint16) *Histogram {
	page := loadOrCreate(&t.pages[topic/topicsPerPage])
	return loadOrCreate(&page[topic%topicsPerPage])
}

func loadOrCreate[T any](p *atomic.Pointer[T]) *T {
	if existing := p.Load(); existing != nil {
		return existing
	}
	created := new(T)
	if !p.CompareAndSwap(nil, created) {
		return loadOrCreate(p)
	}
	return created
}

// Find returns the histogram of a topic, or nil if the topic has had no event.
func (t *TopicHistograms) Find(topic uint16) *Histogram {
	if page := t.pages[topic/topicsPerPage].Load(); page != nil {
		return page[topic%topicsPerPage].Load()
	}
	return nil
}

func (t *TopicHistograms) forget(topic uint16) {
	if page := t.pages[topic/topicsPerPage].Load(); page != nil {
		page[topic%topicsPerPage].Store(nil)
	}
}

// TopicLatency holds the histograms of the topics, which all shards share.
type TopicLatency struct {
	// Publish counts publish requests, and Delivery counts messages.
	Publish, Delivery TopicHistograms
}

// Forget frees the histograms of a deleted topic.
func (t *TopicLatency) Forget(topic uint16) {
	t.Publish.forget(topic)
	t.Delivery.forget(topic)
}
