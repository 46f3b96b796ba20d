package connlimit

import "sync"

// Shares divides a number of slots among users. A user gets another slot only while it holds fewer than are free, so
// one user can take half of them, a second one half of the rest, and so on. The zero value has no slot in use. It is
// safe for concurrent use.
type Shares struct {
	mu     sync.Mutex
	used   int
	byUser map[string]int
}

// Acquire takes one of total slots for user and reports whether it could. held is how many the user had before.
func (s *Shares) Acquire(user string, total int) (held int, ok bool) {
	return s.AcquireN(user, 1, total)
}

// AcquireN is Acquire for n slots, such as bytes. It takes all or none.
func (s *Shares) AcquireN(user string, n, total int) (held int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if held = s.byUser[user]; held+n > total-s.used {
		return held, false
	}
	if s.byUser == nil {
		s.byUser = map[string]int{}
	}
	s.byUser[user] += n
	s.used += n
	return held, true
}

// Release returns a slot that user has acquired.
func (s *Shares) Release(user string) { s.ReleaseN(user, 1) }

// ReleaseN returns n slots that user has acquired.
func (s *Shares) ReleaseN(user string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= n
	if s.byUser[user] == n {
		delete(s.byUser, user)
	} else {
		s.byUser[user] -= n
	}
}
