package gateway

const (
	maxUploadBytes = 128 << 20
	// Requests above maxModerateBytes leave 1/moderateDivisor of the budget for uploads to smaller ones.
	maxModerateBytes = 2 << 20
	moderateDivisor  = 4
	// While requests wait for Memory.Requests, uploads get 1/contendedDivisor of their budget. More of them would only
	// join that queue, and take memory from the publishes that drain it.
	contendedDivisor = 8
	// Requests that are charged whole before they arrive may hold 1/wholeDivisor of the limit for uploads.
	wholeDivisor = 8
	// While memory is scarce, requests that have not arrived may hold 1/reserveAheadDivisor of Memory.Requests.
	reserveAheadDivisor = 8
)

// Upload charges a request piece by piece as it arrives, so that a slow client holds nothing of Memory.Requests.
//
// When the request is complete, or there is no memory for its next piece, the caller waits for its whole cost in
// Memory.Requests and then releases the upload. Nothing waits for an upload's memory, so that cannot deadlock.
type Upload struct {
	memory          *Memory
	length, charged int
}

// NewUpload begins a request of at most length bytes.
func (m *Memory) NewUpload(length int) Upload { return Upload{memory: m, length: length} }

// NextPiece charges the next piece and returns its size, which doubles what has arrived. It returns 0 at the end of the
// request, if there is no memory, and for a request that is small enough for the reserve of Memory.Requests.
func (u *Upload) NextPiece() int {
	if u.length <= SmallMessageBytes {
		return 0
	}
	n := min(max(u.charged, SmallMessageBytes), u.length-u.charged)
	if !u.charge(n, u.limit()) {
		return 0
	}
	return n
}

// ChargeWhole charges the whole request in place of its pieces, which saves joining them. It reports false unless little
// of the budget is in use, so that clients that send nothing cannot fill it.
func (u *Upload) ChargeWhole() bool { return u.charge(u.length, u.limit()/wholeDivisor) }

func (u *Upload) limit() int64 {
	limit := u.memory.uploads.Limit()
	if u.memory.Requests.contended(0) {
		return limit / contendedDivisor
	}
	if u.length > maxModerateBytes {
		return limit - limit/moderateDivisor
	}
	return limit
}

func (u *Upload) charge(n int, limit int64) bool {
	if !u.memory.uploads.TryAddWithin(int64(n), limit) {
		return false
	}
	u.charged += n
	return true
}

// Release returns the memory of all pieces.
func (u *Upload) Release() {
	if u.charged > 0 {
		u.memory.uploads.Add(-int64(u.charged))
		u.charged = 0
	}
}

// MayReserveAhead reports whether memory is so plentiful that a request of n bytes needs no Upload.
func (m *Memory) MayReserveAhead(n int) bool {
	requests := m.Requests.share
	limit := requests.Limit()
	return limit == requests.Max() || requests.Used()+int64(n) <= limit/reserveAheadDivisor
}
