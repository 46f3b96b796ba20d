package ledger

// progressFunc is the function of Book.ReportProgressTo, or nil.
type progressFunc func()

func (f progressFunc) report() {
	if f != nil {
		f()
	}
}

// ReportProgressTo makes b call f for each cursor or row in an operation that may visit all of them, such as a
// snapshot. The caller can then tell a long operation from one that is stuck. f must not use b.
func (b *Book) ReportProgressTo(f func()) {
	b.onProgress = f
	for i := range b.tables {
		b.tables[i].onProgress = f
	}
}
