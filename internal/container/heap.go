// Package container has the generic heap and deque of the hot paths. Unlike container/heap and container/list, they do not allocate per element.
package container

// HeapItem is an element of a Heap.
type HeapItem[T any] interface {
	// Before orders the elements.
	Before(other T) bool
	// Moved reports the element's index plus one whenever it changes, and 0 when the element is removed.
	Moved(place int)
}

// Heap is a binary min-heap: element 0 is the least. The order of equal elements depends only on the sequence of operations.
type Heap[T HeapItem[T]] []T

// Push adds an element.
func (h *Heap[T]) Push(v T) {
	*h = append(*h, v)
	h.Fix(len(*h) - 1)
}

// Pop removes and returns the least element.
func (h *Heap[T]) Pop() T { return h.Remove(0) }

// Remove removes and returns the element at index i.
func (h *Heap[T]) Remove(i int) T {
	var zero T
	s, last := *h, len(*h)-1
	v := s[i]
	s[i] = s[last]
	s[last] = zero
	*h = s[:last]
	if i < last {
		h.Fix(i)
	}
	v.Moved(0)
	return v
}

// Fix restores the order after the element at index i has changed.
func (h Heap[T]) Fix(i int) {
	v := h[i]
	for i > 0 && v.Before(h[(i-1)/2]) {
		h.set(i, h[(i-1)/2])
		i = (i - 1) / 2
	}
	for child := 2*i + 1; child < len(h); child = 2*i + 1 {
		if child+1 < len(h) && h[child+1].Before(h[child]) {
			child++
		}
		if !h[child].Before(v) {
			break
		}
		h.set(i, h[child])
		i = child
	}
	h.set(i, v)
}

func (h Heap[T]) set(i int, v T) {
	h[i] = v
	v.Moved(i + 1)
}
