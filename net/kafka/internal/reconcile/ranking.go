package reconcile

// scoreHeap is a binary min-heap of indexes, ordered by score and then by index.
type scoreHeap []scoredIndex

type scoredIndex struct{ score, index int }

func (a scoredIndex) before(b scoredIndex) bool {
	return a.score < b.score || (a.score == b.score && a.index < b.index)
}

// newScoreHeap returns a heap of the indexes below n.
func newScoreHeap(n int, score func(index int) int) scoreHeap {
	r := make(scoreHeap, n)
	for i := n - 1; i >= 0; i-- {
		r[i] = scoredIndex{score(i), i}
		r.siftDown(i)
	}
	return r
}

func (r scoreHeap) rescoreFirst(score int) {
	r[0].score = score
	r.siftDown(0)
}

func (r scoreHeap) siftDown(i int) {
	for child := 2*i + 1; child < len(r); i, child = child, 2*child+1 {
		if child+1 < len(r) && r[child+1].before(r[child]) {
			child++
		}
		if r[i].before(r[child]) {
			return
		}
		r[i], r[child] = r[child], r[i]
	}
}
