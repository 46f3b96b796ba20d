package kafka

import (
	"math/bits"
	"sync"
)

// listPool reuses the memory of slices. A list belongs to whoever got it until that owner calls put, after which no
// pointer into it may be used. Unused lists belong to no connection, and the second garbage collection frees them. Any
// goroutine may use a listPool, and its zero value is ready.
type listPool[T any] struct {
	// byClass[i] holds zeroed lists with a capacity of at least 1<<i. Longer ones are left to the garbage collector.
	byClass [14]sync.Pool
	// spareHeaders holds the *[]T whose lists are in use, so that put allocates none.
	spareHeaders sync.Pool
}

// get returns an empty list with a capacity of at least n. The result is nil if n is 0.
func (p *listPool[T]) get(n int) []T {
	if n == 0 {
		return nil
	}
	class := bits.Len(uint(n - 1))
	if class >= len(p.byClass) {
		return make([]T, 0, n)
	}
	header, ok := p.byClass[class].Get().(*[]T)
	if !ok {
		return make([]T, 0, 1<<class)
	}
	list := *header
	*header = nil
	p.spareHeaders.Put(header)
	return list
}

// put takes a list over. Its elements beyond its length must be zero.
func (p *listPool[T]) put(list []T) {
	class := bits.Len(uint(cap(list))) - 1
	if class < 0 || class >= len(p.byClass) {
		return
	}
	header, ok := p.spareHeaders.Get().(*[]T)
	if !ok {
		header = new([]T)
	}
	clear(list)
	*header = list[:0]
	p.byClass[class].Put(header)
}

// move copies a list into one with a capacity of at least n, and takes the old one over.
func (p *listPool[T]) move(list []T, n int) []T {
	moved := append(p.get(n), list...)
	p.put(list)
	return moved
}

// grow returns a list that has the same contents, and capacity for n more elements. It takes the old one over.
func (p *listPool[T]) grow(list []T, n int) []T {
	if len(list)+n <= cap(list) {
		return list
	}
	return p.move(list, max(len(list)+n, 2*cap(list)))
}
