package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
)

// Administer serves a Kafka request for a user who is logged in on another port, with that user's grants. It accepts
// only the requests that are needed to reset or delete a group: ListOffsets, OffsetCommit, OffsetDelete and
// DeleteGroups. On a follower, the response has the error codes that a Kafka client would get.
func (s *Server) Administer(ctx context.Context, session *access.Session, req kmsg.Request) (kmsg.Response, error) {
	key := kmsg.Key(req.Key())
	switch key {
	case kmsg.ListOffsets, kmsg.OffsetCommit, kmsg.OffsetDelete, kmsg.DeleteGroups:
	default:
		return nil, fmt.Errorf("kafka: %s needs a connection", key.Name())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	c := &conn{s: s, cancel: func(error) { cancel() }}
	c.Context, c.Broker, c.Session, c.APIKey, c.ReleaseMemory = ctx, s.opts.Broker, session, req.Key(), func() {}
	c.FromOperator = true
	c.RefreshView()
	resp := s.routes[req.Key()].serve(c, req)
	if resp == nil {
		return nil, fmt.Errorf("kafka: %s was interrupted or exceeds a limit", key.Name())
	}
	if offsets, ok := resp.(*kmsg.ListOffsetsResponse); ok {
		c.listSecondariesOffsets(req.(*kmsg.ListOffsetsRequest), offsets)
	}
	return resp, nil
}
