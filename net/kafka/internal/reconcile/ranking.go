package reconcile

// ranking is a binary heap of indexes. The first has the lowest score, and is the lowest index with that score.
type ranking []ranked

type ranked struct{ score, index int }

func (a ranked) before(b ranked) bool {
	return a.score < b.score || a.score == b.score && a.index < b.index
}

// rank ranks the indexes below n.
func rank(n int, score func(index int) int) ranking {
	r := make(ranking, n)
	for i := n - 1; i >= 0; i-- {
		r[i] = ranked{score(i), i}
		r.sink(i)
	}
	return r
}

func (r ranking) rescoreFirst(score int) {
	r[0].score = score
	r.sink(0)
}

func (r ranking) sink(i int) {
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
