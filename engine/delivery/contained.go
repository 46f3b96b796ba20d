package delivery

import "github.com/mortarmq/mortarmq/engine/port"

// HasTrimmableQuarantine reports whether some partition of a hidden topic is quarantined, and would leave quarantine if
// its damaged records were trimmed; see wal.Store.Contain. It does not require a pause.
func (s *Service) HasTrimmableQuarantine(topic uint16) bool {
	for journal := range s.loops {
		if port.DisksOf(s.cfg.Journals).DamagedBeforeSequence(journal, topic) != 0 {
			return true
		}
	}
	return false
}
