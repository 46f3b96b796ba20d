package kafka

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// Clients send Metadata and administrative requests to any broker, and retry at the same one. A follower therefore
// forwards them to the leader, which serves them with the caller's rights, and relays the response. Only if that fails
// does the follower respond from its own copy of the metadata, and it then reports no topic as unknown.
//
// A forwarded request is called an envelope. It consists of the digest of the caller's token, the caller's address as a
// Kafka string, and the Kafka request without its size. The response is the Kafka response with its size, or empty if
// the request exceeds a limit.

// identityPrefix begins a forwarded request whose caller did not log in with a static token. It takes the place of the
// token's digest, and is followed by the caller's access.Identity as length-prefixed JSON.
const identityPrefix = "mortarmq kafka identity, form 1\n"

// forwardMode says how a follower treats a request.
type forwardMode uint8

const (
	notForwarded forwardMode = iota
	// forwardedRead is a request that is safe to forward more than once. That includes a Metadata request that creates
	// topics.
	forwardedRead
	// forwardedChange is a request that must reach a leader at most once.
	forwardedChange
)

var forwardModes = map[kmsg.Key]forwardMode{
	kmsg.Metadata: forwardedRead, kmsg.DescribeCluster: forwardedRead, kmsg.DescribeConfigs: forwardedRead,
	kmsg.CreateTopics: forwardedChange, kmsg.DeleteTopics: forwardedChange,
	kmsg.DeleteRecords: forwardedChange, kmsg.CreatePartitions: forwardedChange,
	kmsg.AlterConfigs: forwardedChange, kmsg.IncrementalAlterConfigs: forwardedChange,
}

// These errors close the client's connection, which makes the client try another broker.
var (
	errOutcomeUnknown = errors.New("the leader did not respond to a forwarded change")
	errDataIncomplete = errors.New("this node's data is incomplete")
)

// forwardToLeader returns the leader's response to a request. If relayed is false and err is nil, the request has
// changed nothing, and this node must serve it with the refreshed c.View.
func (c *conn) forwardToLeader(h requestHeader, kind forwardMode, frame []byte) (response []byte, relayed bool, err error) {
	cluster := c.s.opts.Cluster
	if cluster == nil || kind == notForwarded || c.View.Writable {
		return nil, false, nil
	}
	request := c.encodeEnvelope(frame)
	needsAddresses := c.viaExternalPort && !bytes.HasPrefix(request, []byte(externalClientPrefix))
	waitCtx, cancel := context.WithTimeout(c.Context, leaderWaitTimeout)
	defer cancel()
	for !c.View.Writable {
		if c.View.Leader >= 0 {
			response, err = c.forwardOnce(waitCtx, kind, request)
			if err == nil {
				if needsAddresses && len(response) > len(disconnectMarker) {
					response, err = c.s.externalPort.rewriteAddresses(h, response)
				}
				return response, true, err
			} else if kind == forwardedChange && !errors.Is(err, ErrDeclined) {
				return nil, false, errOutcomeUnknown
			}
		}
		// Wait for an election only if this node is connected to a majority, and so can take part in it. A former
		// leader also waits until it has reopened its data, without which it cannot respond.
		worthWaiting := reachesMajority(cluster.Peers()) || (c.View.Registry == nil && c.View.Leader >= 0)
		waited := worthWaiting && !c.s.stranded.draining.Load() && ctxtime.Sleep(waitCtx, leaderPollInterval) == nil
		c.RefreshView()
		if !waited {
			break
		}
	}
	if _, known := c.s.roleCache.currentRole(&c.View); !known || c.View.Registry == nil || c.View.Refilling {
		return nil, false, errDataIncomplete
	}
	return nil, false, nil
}

// forwardOnce makes one attempt to forward a request to the leader. A read is cancelled when waitCtx ends or the leader
// changes. A request that makes changes is cancelled only formerLeaderWait after the leader changes, so that the former
// leader can report the outcome. That wait is limited because a leader with a hung disk never responds.
func (c *conn) forwardOnce(waitCtx context.Context, kind forwardMode, request []byte) ([]byte, error) {
	leader, grace := c.View.Leader, time.Duration(0)
	if kind == forwardedChange {
		waitCtx, grace = c.Context, formerLeaderWait
	}
	ctx, cancel := context.WithTimeout(waitCtx, slowOperationTimeout+leaderWaitTimeout)
	defer cancel()
	go func() {
		for gone := time.Duration(0); ctxtime.Sleep(ctx, leaderPollInterval) == nil; {
			if c.s.opts.Broker.View().Leader == leader {
				gone = 0
			} else if gone += leaderPollInterval; gone > grace {
				cancel()
			}
		}
	}()
	return c.s.opts.Cluster.Forward(ctx, leader, request)
}

// ServeForwarded serves a request that another node has sent with Cluster.Forward. Any node accepts a rack report
// (racks.go), and the probe and announcement for joining a Kafka cluster (join.go). Other requests are Kafka requests
// for the leader. For those, ServeForwarded does nothing and returns false if this node does not lead, does not know
// the caller, or cannot decode the request.
func (s *Server) ServeForwarded(ctx context.Context, request []byte) (response []byte, served bool) {
	if report, ok := bytes.CutPrefix(request, []byte(rackReportPrefix)); ok {
		return nil, s.racks.receive(report, time.Now())
	}
	if string(request) == listenerCheckRequest {
		return nil, true
	}
	if join, ok := bytes.CutPrefix(request, []byte(joinAnnouncementPrefix)); ok {
		return nil, s.receiveJoinAnnouncement(join)
	}
	return s.serveEnvelope(ctx, request)
}

// serveEnvelope serves a Kafka request that another node or replica group has forwarded, with the caller's rights.
func (s *Server) serveEnvelope(ctx context.Context, request []byte) (response []byte, served bool) {
	request, external := bytes.CutPrefix(request, []byte(externalClientPrefix))
	in := wireReader{rest: request}
	id := readIdentity(&in)
	frame := in.rest
	h := requestHeader{in.int16(), in.int16(), in.int32()}
	r := s.routes[h.key]
	if in.malformed || !s.acceptsForwarded(kmsg.Key(h.key)) || h.version < r.minVersion || h.version > r.maxVersion ||
		len(frame) > maxRequestBytes || (external && s.externalPort.listener == nil) {
		return nil, false
	}
	session, known := s.opts.Access.Resume(id, auditTransport)
	if !known {
		return nil, false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	c := &conn{s: s, viaExternalPort: external}
	if len(frame) > maxSmallRequestBytes {
		held := reservation{account: s.memory.budgets[forDecodedRequests].Open(c)}
		if !held.resize(len(frame) * decodedSizeFactor) {
			return nil, false
		}
		defer held.release()
	}
	c.Context, c.Broker, c.Session = ctx, s.opts.Broker, session
	req, err := c.decodeRequest(h, frame)
	if err != nil || !c.View.Writable {
		return nil, false
	}
	switch response, relayed, err := c.forwardToHome(c.forwardModeOf(kmsg.Key(h.key)), frame); {
	case err != nil:
		return []byte(disconnectMarker), true
	case relayed:
		return response, true
	}
	if resp := r.serve(c, req); resp != nil {
		response = appendResponse(nil, h, resp)
	}
	return response, true
}

func appendIdentity(dst []byte, id access.Identity) []byte {
	if id.Login.Kind != access.KindToken {
		text, _ := json.Marshal(id) // cannot fail: id has only text, numbers and a time within a year
		return append(be.AppendUint32(append(dst, identityPrefix...), uint32(len(text))), text...)
	}
	return append(be.AppendUint16(append(dst, id.Digest[:]...), uint16(len(id.Addr))), id.Addr...)
}

func readIdentity(in *wireReader) (id access.Identity) {
	if head := in.take(int64(len(id.Digest))); string(head) != identityPrefix {
		copy(id.Digest[:], head)
		id.Addr = string(in.string())
	} else if json.Unmarshal(in.bytes(), &id) != nil {
		in.malformed = true
	}
	return id
}

func reachesMajority(peers []Peer) bool {
	connected := slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool { return !p.Connected })
	return 2*(len(connected)+1) > len(peers)+1
}

const (
	// leaderWaitTimeout is how long a follower waits for an election, and for the leader's response to a read. It is
	// below the 5 s that command-line clients wait for Metadata.
	leaderWaitTimeout  = 4 * time.Second
	leaderPollInterval = 20 * time.Millisecond
	// formerLeaderWait is how long a follower still waits for the response to a forwarded change after the leader has
	// changed.
	formerLeaderWait = 500 * time.Millisecond
)
