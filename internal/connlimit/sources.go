package connlimit

import (
	"container/list"
	"io"
	"net/netip"
	"time"
)

// bySource is a set of connections, grouped by where they come from. The zero value is empty.
type bySource struct {
	entries map[io.Closer]*list.Element
	sources map[netip.Prefix]*list.List // of *entry, oldest first; never empty
	added   uint64
}

type entry struct {
	conn   io.Closer
	source netip.Prefix
	order  uint64
	since  time.Time
}

// sourceOf returns an IPv4 address, or an IPv6 network, because a single host can use all addresses of one.
func sourceOf(remote string) netip.Prefix {
	addrPort, _ := netip.ParseAddrPort(remote) // all other kinds of address count as one source
	addr := addrPort.Addr().Unmap().WithZone("")
	source, _ := addr.Prefix(min(addr.BitLen(), 64))
	return source
}

func (s *bySource) len() int { return len(s.entries) }

// add makes e the newest entry. Its connection must not be in the set.
func (s *bySource) add(e *entry) {
	if s.entries == nil {
		s.entries, s.sources = map[io.Closer]*list.Element{}, map[netip.Prefix]*list.List{}
	}
	if s.sources[e.source] == nil {
		s.sources[e.source] = list.New()
	}
	s.added++
	e.order = s.added
	s.entries[e.conn] = s.sources[e.source].PushBack(e)
}

// remove returns the entry that conn had, or nil.
func (s *bySource) remove(conn io.Closer) *entry {
	element := s.entries[conn]
	if element == nil {
		return nil
	}
	delete(s.entries, conn)
	e := element.Value.(*entry)
	s.sources[e.source].Remove(element)
	if s.sources[e.source].Len() == 0 {
		delete(s.sources, e.source)
	}
	return e
}

// victim returns the oldest entry of the source that has the most, or nil.
func (s *bySource) victim() (victim *entry) {
	most := 0
	for _, conns := range s.sources {
		oldest := conns.Front().Value.(*entry)
		if conns.Len() > most || (conns.Len() == most && oldest.order < victim.order) {
			victim, most = oldest, conns.Len()
		}
	}
	return victim
}
