package delivery

import "github.com/mortarmq/mortarmq/engine/internal/port"

// Contained reports whether a hidden topic has a quarantine that a trim can end. It needs no pause.
func (s *Service) Contained(topic uint16) bool {
	for journal := range s.loops {
		if port.DisksOf(s.cfg.Log).SuspectBefore(journal, topic) != 0 {
			return true
		}
	}
	return false
}
