package memory

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// nativeConn speaks version 1 of the protocol, so the broker has to expand batches for it.
type nativeConn struct{ *harness.Conn }

func connectNative(ctx context.Context, dial dialFunc, addr string) (rawConn, error) {
	socket, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := nativeConn{harness.NewConn(socket)}
	_, err = c.Request(protocol.OpConnect, (&protocol.Connect{Version: protocol.WireVersion}).AppendFrame(nil))
	return c, nativeError(err)
}

func nativeError(err error) error {
	if errors.Is(err, protocol.CodeBackpressure) || errors.Is(err, protocol.CodeQuotaExceeded) {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	return err
}

func (c nativeConn) beginBacklog(topic, group string) error {
	declared, err := c.Declare(topic, 0)
	if err != nil {
		return nativeError(err)
	}
	_, err = c.Subscribe(&protocol.Sub{
		Group: []byte(group), TopicID: declared.TopicID, Partition: protocol.AnyPartition,
		Flags: protocol.SubFlagStream, CreditCount: 1000, CreditBytes: 4 * mib,
	})
	if err != nil {
		return nativeError(err)
	}
	for {
		frame, err := c.Next()
		if err != nil || frame.Op == protocol.OpMsg {
			return err
		}
		if err := c.confirm(frame); err != nil {
			return err
		}
	}
}

// confirm responds to a notice, and returns the error in any other frame.
func (c nativeConn) confirm(frame harness.Frame) error {
	if frame.Op != protocol.OpNotice {
		return nativeError(frame.Err())
	}
	var notice protocol.Notice
	if err := notice.Decode(frame.Payload); err != nil {
		return err
	}
	return c.Send(harness.ConfirmNotice(&notice))
}

func (c nativeConn) encodePublish(topic string, value []byte) ([]byte, error) {
	declared, err := c.Declare(topic, 0)
	return (&protocol.Pub{TopicID: declared.TopicID, Value: value}).AppendFrame(nil), err
}

func (c nativeConn) send(publish []byte) error { return c.Send(publish) }

func (c nativeConn) awaitStored() error {
	frame, err := c.Next()
	if err != nil {
		return err
	}
	return nativeError(frame.Err())
}
