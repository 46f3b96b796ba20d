package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// The session epochs of a full Fetch, which lists all its partitions. Both close the session that the request names, if
// any. openingEpoch also opens a new session.
const (
	openingEpoch     = 0
	sessionlessEpoch = -1
)

func isFullFetch(req *kmsg.FetchRequest) bool {
	return req.SessionEpoch == openingEpoch || req.SessionEpoch == sessionlessEpoch
}

// incrementalFetch takes a request's fetch session from the cache, and returns it afterwards.
type incrementalFetch struct {
	// session is nil unless the current request has one.
	session *cachedSession
	// sessionID and nextEpoch are the values that the connection's next request has if it continues the latest session.
	// conditions holds the fetchConditions of the latest Fetch in that session.
	sessionID, nextEpoch int32
	conditions           fetchConditions
}

// fetchConditions holds everything that a partition's result depends on, apart from the consumer's position and the
// partition's log. If any of it changes between requests, all partitions of the session are checked again.
type fetchConditions struct {
	view           engine.View
	accessSession  *access.Session
	accessReloaded <-chan struct{} // identifies the access rules: each reload makes a new channel
	followerState  followerFetch
	isolation      int8
}

// begin is called at the start of every Fetch. It opens, continues or closes a session, or returns the error code for
// the request.
func (f *incrementalFetch) begin(c *conn, req *kmsg.FetchRequest) (code int16) {
	cache, before := &c.s.fetchSessions, f.conditions
	caller := sessionRequestInfo{
		user: c.Session.User(), usesTopicIDs: req.Version >= firstFetchWithTopicIDs, now: time.Now(),
	}
	continues := !isFullFetch(req) && req.SessionID == f.sessionID && req.SessionEpoch == f.nextEpoch
	if !continues {
		f.abandon(cache)
	}
	if isFullFetch(req) {
		f.session = replaceSession(cache, caller, req)
	} else {
		f.session, code = continueSession(cache, caller, req)
	}
	if f.session == nil {
		return code
	}
	f.sessionID, f.nextEpoch = f.session.id, epochAfter(req.SessionEpoch)
	f.conditions = fetchConditions{
		view: c.View, accessSession: c.Session, accessReloaded: c.s.opts.Access.Reloaded(),
		followerState: c.fetcher.followerFetch, isolation: req.IsolationLevel,
	}
	// A watch signals only the connections that have joined it, so the session's watches are kept only if its previous
	// Fetch was on this connection.
	if !continues || f.conditions != before || !mayWait(req) || len(referralTargets(c, req.Rack, caller.now)) > 0 {
		f.session.dropWatches()
	}
	return 0
}

// replaceSession closes the session that a full Fetch names, and opens a new one. It returns nil if the request wants
// no new session, or the cache has no space for one.
func replaceSession(cache *sessionCache, caller sessionRequestInfo, req *kmsg.FetchRequest) *cachedSession {
	if req.SessionID != 0 {
		cache.close(caller.user, req.SessionID)
	}
	if req.SessionEpoch == sessionlessEpoch {
		return nil
	}
	s := cache.open(caller, chargedPartitions(req, countPartitions(req)))
	if s != nil {
		s.update(req)
	}
	return s
}

// continueSession takes the session of an incremental Fetch from the cache, and applies the request's changes to it. As
// in Kafka, a request that removes the last partition closes the session.
func continueSession(cache *sessionCache, caller sessionRequestInfo, req *kmsg.FetchRequest) (*cachedSession, int16) {
	s, code := cache.take(caller, req.SessionID, req.SessionEpoch)
	if code != 0 {
		return nil, code
	}
	s.update(req)
	switch {
	case len(s.partitions) == 0:
		cache.close(s.user, s.id)
		req.Topics = nil
		return nil, 0
	case !cache.grow(s, chargedPartitions(req, s.peakPartitions)):
		return nil, api.ErrFetchSessionIDNotFound
	}
	return s, 0
}

// chargedPartitions returns how many partitions a session counts as in the cache. That is normally the parameter
// partitions. If a topic name is too long for a cache slot, it returns a number above maxSessionPartitions, so that the
// cache refuses the session.
func chargedPartitions(req *kmsg.FetchRequest, partitions int) int {
	for _, t := range req.Topics {
		if len(t.Topic) > api.MaxTopicLen {
			return maxSessionPartitions + 1
		}
	}
	return partitions
}

// abandon forgets the connection's latest session, and allows the cache to evict it. Until then, another connection may
// still continue the session.
func (f *incrementalFetch) abandon(cache *sessionCache) {
	if f.sessionID != 0 {
		cache.abandon(f.sessionID, f.nextEpoch)
		*f = incrementalFetch{}
	}
}

// resolveTopic finds a topic of the request, or returns the error code. An unknown topic id closes the session. A
// client that tracks topics by name might never remove that id from the session, and its error would make every later
// request respond without waiting.
func (f *incrementalFetch) resolveTopic(c *conn, req *kmsg.FetchRequest, ref topicRef) (*port.Topic, int16) {
	t, code := c.resolveFetchTopic(req.Version, ref)
	if code != 0 && !isFullFetch(req) && f.session.usesTopicIDs && c.s.topicNameCache.nameOfID(&c.Call, ref.id) == "" {
		c.s.fetchSessions.close(f.session.user, f.session.id)
	}
	return t, code
}

// finish names the session in resp, and releases it to the cache.
func (f *incrementalFetch) finish(c *conn, resp *kmsg.FetchResponse) {
	if f.session == nil {
		return
	}
	resp.SessionID = f.session.id
	c.s.fetchSessions.release(f.session)
	f.session = nil
}
