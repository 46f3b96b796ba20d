package coord

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// sessions tracks the connections and responds to their requests. It flushes each connection once per turn.
type sessions struct {
	opts *Options

	byID          map[uint64]*session
	cachedSession *session // caches the result of the last lookup
	unflushed     []*session
	// parkedRequests holds the requests that wait for their response, under the key that park returned.
	parkedRequests map[uint64]pendingRequest
	lastParkedKey  uint64
	frameScratch   []byte // reused for each response; see frameBuffer
}

// session is the state of one connection.
type session struct {
	client     port.Client
	subs       []*subscription // by subscription id - 1; a free slot is nil
	needsFlush bool            // the session is in sessions.unflushed
}

// pendingRequest identifies a request that needs a response, and the client that sent it.
type pendingRequest struct {
	client    port.Client
	requestID uint64
	op        protocol.Op
	sub       *subscription // set for a SUB that has reached its group's state machine
}

func pendingRequestOf(r *port.Request) pendingRequest {
	return pendingRequest{client: r.Client, requestID: r.Req, op: r.Op}
}

// getOrCreate returns a client's session, which it creates if necessary.
func (s *sessions) getOrCreate(client port.Client) *session {
	if ss := s.lookup(client); ss != nil {
		return ss
	}
	s.cachedSession = &session{client: client}
	s.byID[client.ID()] = s.cachedSession
	return s.cachedSession
}

// lookup returns a client's session, or nil.
func (s *sessions) lookup(client port.Client) *session {
	if s.cachedSession != nil && s.cachedSession.client == client {
		return s.cachedSession
	}
	ss := s.byID[client.ID()]
	if ss != nil {
		s.cachedSession = ss
	}
	return ss
}

func (s *sessions) remove(client port.Client) {
	delete(s.byID, client.ID())
	s.cachedSession = nil
}

// park stores a request whose response may come in a later turn, and returns the key with which unpark retrieves it.
func (s *sessions) park(from pendingRequest) uint64 {
	s.lastParkedKey++
	s.parkedRequests[s.lastParkedKey] = from
	return s.lastParkedKey
}

// unpark removes and returns a parked request. It reports false if the request already has a response, for example
// because Coordinator.Freeze has refused it.
func (s *sessions) unpark(ref uint64) (pendingRequest, bool) {
	from, ok := s.parkedRequests[ref]
	delete(s.parkedRequests, ref)
	return from, ok
}

// refuseParked refuses a parked request, unless it is a SUB; see membership.refuseWaitingSub.
func (s *sessions) refuseParked(ref uint64, err error) {
	if from, ok := s.parkedRequests[ref]; ok && from.sub == nil {
		delete(s.parkedRequests, ref)
		s.refuse(from, err)
	}
}

// frameBuffer returns the memory in which to build the frame for the next respond or push.
func (s *sessions) frameBuffer() []byte { return s.frameScratch[:0] }

func (s *sessions) respond(to pendingRequest, frame []byte) {
	s.frameScratch = frame
	to.client.Complete(to.requestID, frame)
	s.flushLater(to.client)
}

func (s *sessions) push(client port.Client, frame []byte) {
	s.frameScratch = frame
	client.Push(frame)
	s.flushLater(client)
}

func (s *sessions) respondOK(to pendingRequest) {
	s.respond(to, protocol.AppendOKEmpty(s.frameBuffer(), to.op))
}

// respondErr responds with an ERR frame. An empty text stands for the code's default text.
func (s *sessions) respondErr(to pendingRequest, code protocol.ErrorCode, text string) {
	s.respond(to, protocol.AppendErr(s.frameBuffer(), code, to.op, text))
}

// refuse responds with the code that err wraps, and then closes the connection if the code demands it.
func (s *sessions) refuse(to pendingRequest, err error) {
	switch code, ok := protocol.CodeOf(err); {
	case !ok:
		s.opts.Logger.Error("a request failed without an error code", logevent.MissingErrorCode.Attr(),
			"op", to.op, "err", err)
		s.respondErr(to, protocol.CodeInternal, "diagnostic: coord-code")
	case code.Closes():
		s.frameScratch = protocol.AppendErr(s.frameBuffer(), code, to.op, port.ErrorText(err, code))
		to.client.CompleteLast(to.requestID, s.frameScratch)
		s.flushLater(to.client)
	default:
		s.respondErr(to, code, port.ErrorText(err, code))
	}
}

// flushLater schedules a flush of the client's connection for the end of the turn. Call it after every Client.Complete
// and Client.Push.
func (s *sessions) flushLater(client port.Client) {
	if ss := s.lookup(client); ss == nil {
		client.Flush()
	} else if !ss.needsFlush {
		ss.needsFlush = true
		s.unflushed = append(s.unflushed, ss)
	}
}

// flush hands the turn's frames to the sockets.
func (s *sessions) flush() {
	for i, ss := range s.unflushed {
		ss.needsFlush = false
		ss.client.Flush()
		s.unflushed[i] = nil
	}
	s.unflushed = s.unflushed[:0]
}

// maxSubscriptions bounds the subscriptions of one connection, including ended ones that it has not closed.
const maxSubscriptions = 1024

// addSub gives a subscription its id on the connection. It reports false if the connection has no id left.
func (ss *session) addSub(s *subscription) bool {
	free := slices.Index(ss.subs, nil)
	switch {
	case free >= 0:
	case len(ss.subs) < maxSubscriptions:
		free = len(ss.subs)
		ss.subs = append(ss.subs, nil)
	default:
		// The table is full, so reuse the id of an ended subscription. Its client either knows that it has ended or
		// will never ask about it.
		if free = slices.IndexFunc(ss.subs, func(old *subscription) bool { return old.EndedCode != 0 }); free < 0 {
			return false
		}
	}
	ss.subs[free] = s
	s.ID = uint16(free + 1)
	return true
}
