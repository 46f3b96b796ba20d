package logread

// fetchList links the open fetches of a partition, oldest first. Thousands of consumers may wait at its end, so adding
// and removing one takes constant time.
type fetchList struct{ first, last *fetch }

func (l *fetchList) add(f *fetch) {
	if l.last == nil {
		l.first = f
	} else {
		l.last.next = f
	}
	f.prev, l.last = l.last, f
}

func (l *fetchList) remove(f *fetch) {
	if f.prev == nil {
		l.first = f.next
	} else {
		f.prev.next = f.next
	}
	if f.next == nil {
		l.last = f.prev
	} else {
		f.next.prev = f.prev
	}
	f.prev, f.next = nil, nil
}
