package metadata

import "slices"

// sortedList is a sorted list with deletion in amortized constant time. Elements are first marked as deleted, and are
// removed when they make up more than half of the list or the list is read.
type sortedList[T interface{ isGone() bool }] struct {
	list         []T
	deletedCount int
}

func (o *sortedList[T]) appendLast(x T) { o.list = append(o.list, x) }

// insert adds an element at its sorted position, which is usually the end.
func (o *sortedList[T]) insert(x T, compare func(a, b T) int) {
	if n := len(o.list); n == 0 || compare(o.list[n-1], x) < 0 {
		o.appendLast(x)
		return
	}
	all := o.all()
	i, _ := slices.BinarySearchFunc(all, x, compare)
	o.list = slices.Insert(all, i, x)
}

// noteDeletion records that an element has been marked as deleted.
func (o *sortedList[T]) noteDeletion() {
	o.deletedCount++
	if o.deletedCount > len(o.list)/2 {
		o.removeDeleted()
	}
}

// all returns the elements that are not deleted.
func (o *sortedList[T]) all() []T {
	if o.deletedCount > 0 {
		o.removeDeleted()
	}
	return o.list
}

// last returns the last element that is not deleted, or the zero value.
func (o *sortedList[T]) last() (x T) {
	if all := o.all(); len(all) > 0 {
		x = all[len(all)-1]
	}
	return x
}

func (o *sortedList[T]) removeDeleted() {
	o.list = slices.DeleteFunc(o.list, T.isGone)
	o.deletedCount = 0
}
