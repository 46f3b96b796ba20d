package timerstore

import "time"

const (
	// While the followers' disks are full, a store writes at most peerReserveBytes in each peerReservePeriod. A trim
	// frees its space on them within that period.
	peerReserveBytes  = 1 << 20
	peerReservePeriod = 90 * time.Second
	// parcelOverheadBytes is a parcel's row and the padding of its round.
	parcelOverheadBytes = 4 << 10
)

// peerReserve limits the parcels that a leader writes to full followers, whose remaining reserve it cannot see.
type peerReserve struct {
	leftBytes int
	renewAt   time.Duration
}

// take reports whether a parcel of the given size may be written, and if so counts it.
func (r *peerReserve) take(now time.Duration, size int) bool {
	if now >= r.renewAt {
		r.leftBytes, r.renewAt = peerReserveBytes, now+peerReservePeriod
	}
	size += parcelOverheadBytes
	if size > r.leftBytes {
		return false
	}
	r.leftBytes -= size
	return true
}
