package container

// Deque is a double-ended queue in a ring that grows and shrinks. The zero value is empty. Pointers to elements are valid until the next
// Push or Pop.
type Deque[T any] struct {
	ring       []T // its length is a power of two
	head, tail uint64
}

// keptCapacity is the size below which the ring does not shrink, so that a queue that fills and drains does not allocate.
const keptCapacity = 64

// Len returns the number of elements.
func (q *Deque[T]) Len() int { return int(q.tail - q.head) }

// Popped returns how many elements have left at the front. Popped() + i identifies element i for as long as it stays.
func (q *Deque[T]) Popped() uint64 { return q.head }

// At returns element i, counted from the front.
func (q *Deque[T]) At(i int) *T { return &q.ring[(q.head+uint64(i))&uint64(len(q.ring)-1)] }

// Front returns the oldest element.
func (q *Deque[T]) Front() *T { return q.At(0) }

// Back returns the newest element.
func (q *Deque[T]) Back() *T { return q.At(q.Len() - 1) }

// Push adds an element at the back.
func (q *Deque[T]) Push(v T) {
	if q.Len() == len(q.ring) {
		q.resize(max(8, 2*len(q.ring)))
	}
	q.tail++
	*q.Back() = v
}

// PushFront adds an element at the front. Popped falls by one, modulo 2^64.
func (q *Deque[T]) PushFront(v T) {
	if q.Len() == len(q.ring) {
		q.resize(max(8, 2*len(q.ring)))
	}
	q.head--
	*q.Front() = v
}

// Take is Pop without shrinking the ring, so a bounded queue that fills and drains all the time never allocates.
func (q *Deque[T]) Take() (v T) {
	p := q.Front()
	v, *p = *p, v
	q.head++
	return v
}

// Pop removes and returns the oldest element.
func (q *Deque[T]) Pop() T {
	v := q.Take()
	if len(q.ring) > keptCapacity && q.Len() < len(q.ring)/4 {
		q.resize(len(q.ring) / 2)
	}
	return v
}

// PopBack removes and returns the newest element.
func (q *Deque[T]) PopBack() (v T) {
	p := q.Back()
	v, *p = *p, v
	q.tail--
	return v
}

func (q *Deque[T]) resize(n int) {
	resized := Deque[T]{make([]T, n), q.head, q.tail}
	for i := range q.Len() {
		*resized.At(i) = *q.At(i)
	}
	*q = resized
}
