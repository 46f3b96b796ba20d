package protocol

import (
	"fmt"
	"math"
)

// ConnectFlagRoutes, in a version 2 CONNECT, says that the client follows routes. The connection then sees the local share of a spread topic
// as a topic with local partition numbers. Other connections get CodeSpreadTopic.
const ConnectFlagRoutes uint16 = 1 << 0

// MaxRoutePageLen bounds the encoded routes of one RouteResult, in bytes.
const MaxRoutePageLen = 256 << 10

// MaxRouteGroups is the most replica groups in a RouteResult.
const MaxRouteGroups = 4096

// EncodedLen returns the number of bytes that Append adds.
func (r *TopicRoute) EncodedLen() int {
	n := 1 + len(r.Topic) + 8 + 8 + 1 + 2 + 2
	for i := range r.Shares {
		n += r.Shares[i].encodedLen()
	}
	return n
}

func (s *Share) encodedLen() int {
	n := 1 + len(s.Group) + len(s.ClusterID) + 2 + 1
	for _, addr := range s.Addrs {
		n += 1 + len(addr)
	}
	return n
}

// Append appends the encoded route, which must be valid.
func (r *TopicRoute) Append(dst []byte) []byte {
	dst = appendString8(dst, "topic", r.Topic)
	dst = be.AppendUint64(be.AppendUint64(dst, r.ID), r.Epoch)
	dst = be.AppendUint16(append(dst, byte(r.State)), r.KeyPartitions)
	return appendShares(dst, r.Shares, MaxShares)
}

func appendShares(dst []byte, shares []Share, limit int) []byte {
	must(OpSetRoute, "shares", len(shares), limit)
	dst = be.AppendUint16(dst, uint16(len(shares)))
	for i := range shares {
		s := &shares[i]
		must(OpSetRoute, "addrs", len(s.Addrs), MaxShareAddrs)
		dst = append(appendString8(dst, "group", s.Group), s.ClusterID[:]...)
		dst = append(be.AppendUint16(dst, s.Partitions), byte(len(s.Addrs)))
		for _, addr := range s.Addrs {
			dst = appendString8(dst, "addr", addr)
		}
	}
	return dst
}

func appendString8(dst []byte, field, s string) []byte {
	must(OpSetRoute, field, len(s), math.MaxUint8)
	return append(append(dst, byte(len(s))), s...)
}

func (r *reader) string8(field string) string {
	return string(r.bytes(field, int(r.u8(field)), 0, math.MaxUint8, 1))
}

// Decode reads what Append wrote. It keeps no reference to b, and leaves the meaning of the fields to Validate.
func (r *TopicRoute) Decode(b []byte) error {
	in := reader{b: b, op: OpSetRoute}
	r.decode(&in)
	return in.end()
}

func (r *TopicRoute) decode(in *reader) {
	*r = TopicRoute{Topic: in.string8("topic"), ID: in.u64("route_id"), Epoch: in.u64("epoch")}
	r.State, r.KeyPartitions = RouteState(in.u8("state")), in.u16("key_partitions")
	r.Shares = in.shares(MaxShares)
}

func (r *reader) shares(limit int) (shares []Share) {
	count := int(r.u16("share_count"))
	if count > limit {
		r.fail("share_count", r.off-2, fmt.Sprintf("is %d, outside 0..%d", count, limit))
	}
	for ; count > 0 && r.err == nil; count-- {
		s := Share{Group: r.string8("group")}
		copy(s.ClusterID[:], r.bytes("cluster_id", len(s.ClusterID), 0, len(s.ClusterID), 0))
		s.Partitions = r.u16("partitions")
		for n := r.atMost("addr_count", MaxShareAddrs); n > 0 && r.err == nil; n-- {
			s.Addrs = append(s.Addrs, r.string8("addr"))
		}
		shares = append(shares, s)
	}
	return shares
}

// SetRoute stores a route in a replica group, and creates or deletes the group's share in the same commit. Its result is empty.
type SetRoute struct {
	Route TopicRoute
	// Settings are the topic's settings as JSON, or empty for the defaults. They are used only if the request creates the share. They have at
	// most 65 535 bytes and alias the decoded payload.
	Settings []byte
}

// AppendFrame appends the whole SET_ROUTE frame. The route must be valid.
func (m *SetRoute) AppendFrame(dst []byte) []byte {
	must(OpSetRoute, "settings", len(m.Settings), math.MaxUint16)
	dst = m.Route.Append(appendHeader(dst, OpSetRoute, m.Route.EncodedLen()+2+len(m.Settings)))
	return append(be.AppendUint16(dst, uint16(len(m.Settings))), m.Settings...)
}

// Decode reads a SET_ROUTE payload. It does not call Validate, whose errors leave the connection open.
func (m *SetRoute) Decode(payload []byte) error {
	r := reader{b: payload, op: OpSetRoute}
	m.Route.decode(&r)
	m.Settings = r.bytes("settings", int(r.u16("settings_len")), 0, math.MaxUint16, 2)
	return r.end()
}

// RouteQuery asks any node for the route of one topic, or for a page of all routes in the order of their topics.
type RouteQuery struct {
	List bool
	// Topic has at most MaxTopicLen bytes. With List, the page starts after it; it is empty for the first page.
	Topic string
}

// AppendFrame appends the whole ROUTE frame.
func (m *RouteQuery) AppendFrame(dst []byte) []byte {
	dst = appendBool(appendHeader(dst, OpRoute, 1+1+len(m.Topic)), m.List)
	return appendString8(dst, "topic", m.Topic)
}

// Decode reads a ROUTE payload.
func (m *RouteQuery) Decode(payload []byte) error {
	r := reader{b: payload, op: OpRoute}
	*m = RouteQuery{List: r.atMost("list", 1) == 1, Topic: r.string8("topic")}
	return r.end()
}

// RouteResult is the OK result of ROUTE. Routes is empty if the topic is not a spread topic, which only a leader can tell. A follower's routes
// can be out of date.
type RouteResult struct {
	Routes []TopicRoute
	// More says that the list continues after the last of Routes.
	More bool
	// Groups answers a query for a dead-letter topic, which has no route but can exist in every replica group that holds a share. It lists
	// these groups, sorted by name, with Partitions set to 1. There are at most MaxRouteGroups.
	Groups []Share
}

// AppendOK appends the whole OK frame.
func (m *RouteResult) AppendOK(dst []byte) []byte {
	must(OpRoute, "routes", len(m.Routes), math.MaxUint16)
	size := 1 + 2 + 2
	for i := range m.Groups {
		size += m.Groups[i].encodedLen()
	}
	for i := range m.Routes {
		size += m.Routes[i].EncodedLen()
	}
	dst = be.AppendUint16(appendBool(appendOKHeader(dst, OpRoute, size), m.More), uint16(len(m.Routes)))
	for i := range m.Routes {
		dst = m.Routes[i].Append(dst)
	}
	return appendShares(dst, m.Groups, MaxRouteGroups)
}

// Decode reads the result. It accepts only valid routes.
func (m *RouteResult) Decode(result []byte) error {
	r := reader{b: result, op: OpRoute, result: true}
	*m = RouteResult{More: r.atMost("more", 1) == 1}
	count := r.u16("route_count")
	if m.More && count == 0 {
		r.fail("more", 0, "is set on an empty page")
	}
	for ; count > 0 && r.err == nil; count-- {
		var route TopicRoute
		start := r.off
		route.decode(&r)
		if err := route.Validate(); err != nil {
			r.fail("route", start, "is invalid: "+err.Error())
		}
		m.Routes = append(m.Routes, route)
	}
	start := r.off
	m.Groups = r.shares(MaxRouteGroups)
	for i := range m.Groups {
		if err := m.Groups[i].Validate(); err != nil {
			r.fail("groups", start, "is invalid: "+err.Error())
		}
	}
	return r.end()
}

func appendBool(dst []byte, v bool) []byte {
	if v {
		return append(dst, 1)
	}
	return append(dst, 0)
}
