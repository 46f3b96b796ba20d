package memory

import (
	"context"
	"errors"
	"fmt"

	"github.com/coder/websocket"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// nativeConn subscribes to single messages, so the broker has to expand batches for it.
type nativeConn struct{ *harness.Conn }

func connectNative(ctx context.Context, dial dialFunc, addr string) (rawConn, error) {
	socket, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := nativeConn{harness.NewConn(socket)}
	_, err = c.Request(protocol.OpConnect, (&protocol.Connect{Version: protocol.WireVersion2}).AppendFrame(nil))
	if websocket.CloseStatus(err) == websocket.StatusTryAgainLater {
		return nil, fmt.Errorf("%w: %w", errRefused, err)
	}
	return c, nativeError(err)
}

func nativeError(err error) error {
	if errors.Is(err, protocol.CodeBackpressure) || errors.Is(err, protocol.CodeQuotaExceeded) {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	return err
}

func (c nativeConn) beginBacklog(topic, group string, partitions int) error {
	declared, err := c.Declare(topic, 0)
	if err != nil {
		return nativeError(err)
	}
	if partitions > 1 {
		return c.fetchAll(declared.TopicID, partitions)
	}
	_, err = c.Subscribe(&protocol.Sub{
		Group: []byte(group), TopicID: declared.TopicID, Partition: protocol.AnyPartition,
		Flags: protocol.SubFlagStream, CreditCount: 1000, CreditBytes: 4 * mib,
	})
	if err != nil {
		return nativeError(err)
	}
	return c.awaitFrame(protocol.OpMsg)
}

// fetchAll waits for each partition as a reader does, which needs no heartbeats.
func (c nativeConn) fetchAll(topic uint16, partitions int) error {
	var frames []byte
	fetch := protocol.Fetch{
		TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Position: 1, MaxBytes: mib, WaitMs: 30_000,
	}
	for i := range partitions {
		fetch.Partition = uint16(i)
		frames = fetch.AppendFrame(frames)
	}
	for { // the waits may end before the message is published
		if err := c.Send(frames); err != nil {
			return err
		}
		for range partitions {
			frame, err := c.Next()
			if err != nil || frame.Op == protocol.OpRecords {
				return err
			}
			if err := frame.Err(); err != nil {
				return nativeError(err)
			}
		}
	}
}

func (c nativeConn) awaitFrame(op protocol.Op) error {
	for {
		frame, err := c.Next()
		if err != nil || frame.Op == op {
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

func (c nativeConn) createGroup(topic, group string) error {
	request := protocol.Declare{Topic: []byte(topic), Flags: protocol.DeclareFlagGroup, Group: []byte(group)}
	_, err := c.Request(protocol.OpDeclare, request.AppendFrame(nil))
	return nativeError(err)
}

func (c nativeConn) createTopic(name string) error {
	_, err := c.Declare(name, widePartitions)
	return nativeError(err)
}
