package coord

// changeQueue serializes the changes of each topic or group. A key is in the map while a change of it is in flight. Its
// value lists the requests that wait for that change. They run after the commit, so they see the newest settings and
// cannot overwrite each other's changes.
type changeQueue[K comparable] map[K][]func(error)

func (q changeQueue[K]) begin(key K) { q[key] = nil }

func (q changeQueue[K]) inFlight(key K) bool {
	_, busy := q[key]
	return busy
}

// deferIfInFlight queues next to run when the change in flight has ended. It reports false, and does nothing, if there
// is none.
func (q changeQueue[K]) deferIfInFlight(key K, next func(error)) bool {
	waiting, busy := q[key]
	if busy {
		q[key] = append(waiting, next)
	}
	return busy
}

// end marks the change of key as finished, and returns the requests that waited for it.
func (q changeQueue[K]) end(key K) []func(error) {
	waiting := q[key]
	delete(q, key)
	return waiting
}

// resumeWaiters calls the waiting requests in order with err, the outcome of the change that they waited for. If one of
// them begins another change, the remaining ones go back to waiting.
func (q changeQueue[K]) resumeWaiters(key K, waiting []func(error), err error) {
	for i, next := range waiting {
		if later, busy := q[key]; busy {
			q[key] = append(waiting[i:], later...)
			return
		}
		next(err)
	}
}

// topicChanges tracks the changes of topics that are in flight. The coordinator's components consult it before they
// propose anything about a topic.
type topicChanges struct {
	byName changeQueue[string]
	// deletingTopicIDs holds the ids of topics whose deletion is in flight. Nothing more may be proposed for those
	// topics.
	deletingTopicIDs map[uint16]bool
}

// endAndResumeWaiters ends the change of a topic and resumes the requests that waited for it.
func (t *topicChanges) endAndResumeWaiters(name string) {
	t.byName.resumeWaiters(name, t.byName.end(name), nil)
}
