package ring

import (
	"sync"
	"sync/atomic"
)

// opList is an intrusive FIFO of operations. It allocates nothing, and its length is bounded by the number of Ops that
// the owner has allocated.
type opList struct {
	head, tail *Op
}

func (l *opList) empty() bool { return l.head == nil }

func (l *opList) push(op *Op) {
	op.next = nil
	if l.tail == nil {
		l.head = op
	} else {
		l.tail.next = op
	}
	l.tail = op
}

// pop removes and returns the oldest operation, or returns nil if the list is empty.
func (l *opList) pop() *Op {
	op := l.head
	if op == nil {
		return nil
	}
	l.head = op.next
	if l.head == nil {
		l.tail = nil
	}
	op.next = nil
	return op
}

// opQueue passes operations from one goroutine to another, such as finished ones from a worker to the ring's owner.
type opQueue struct {
	// nonEmpty lets the receiver check for operations without taking the lock.
	nonEmpty atomic.Bool
	mu       sync.Mutex
	list     opList
}

func (f *opQueue) add(op *Op) {
	f.mu.Lock()
	f.list.push(op)
	f.nonEmpty.Store(true)
	f.mu.Unlock()
}

// addAll adds the operations of l, which must not be empty.
func (f *opQueue) addAll(l opList) {
	f.mu.Lock()
	if f.list.empty() {
		f.list.head = l.head
	} else {
		f.list.tail.next = l.head
	}
	f.list.tail = l.tail
	f.nonEmpty.Store(true)
	f.mu.Unlock()
}

// take removes and returns all operations in the queue.
func (f *opQueue) take() opList {
	if !f.nonEmpty.Load() {
		return opList{}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	l := f.list
	f.list = opList{}
	f.nonEmpty.Store(false)
	return l
}
