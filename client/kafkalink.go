package client

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// KafkaLink sends a KAFKA_LINK request to the leader of the Client's own replica group, and returns its result. It is
// for the controller and the brokers, which use it to form one Kafka cluster; applications use mortarctl.
func (c *Client) KafkaLink(ctx context.Context, m protocol.KafkaLink) ([]byte, error) {
	if len(m.Body) > protocol.MaxKafkaLinkLen {
		return nil, fmt.Errorf("the request has %d bytes; the limit is %d", len(m.Body), protocol.MaxKafkaLinkLen)
	}
	if m.Kind == protocol.KafkaLinkChange {
		return c.link.CallOnce(ctx, m.AppendFrame(nil))
	}
	return c.link.Call(ctx, m.AppendFrame(nil))
}
