package delivery

import "github.com/mortarmq/mortarmq/engine/coord/metadata"

// GroupWithholder is an optional interface of a Host. While Withholds returns true for a group, the group is treated as
// paused. The Host calls Service.OnGroupConfigured when the result of Withholds changes.
type GroupWithholder interface {
	Withholds(g *metadata.Group) bool
}

func (s *Service) isWithheld(group uint16) bool {
	w, ok := s.cfg.Host.(GroupWithholder)
	if !ok {
		return false
	}
	g := s.cfg.Host.Meta().Group(group)
	return g != nil && w.Withholds(g)
}
