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
	s.mu.Lock()
	defer s.mu.Unlock()
	if held = s.byUser[user]; held >= total-s.used {
		return held, false
	}
	if s.byUser == nil {
		s.byUser = map[string]int{}
	}
	s.byUser[user]++
	s.used++
	return held, true
}

// Release returns a slot that user has acquired.
func (s *Shares) Release(user string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used--
	if s.byUser[user]--; s.byUser[user] == 0 {
		delete(s.byUser, user)
	}
}
