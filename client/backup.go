package client

import (
	"context"

	"github.com/mortarmq/mortarmq/protocol"
)

// Backup sends one BACKUP request to the leader and returns its result. It is the building block of "mortarmq backup",
// which most users should run instead. The user needs the admin grant on all topics.
func (c *Client) Backup(ctx context.Context, request protocol.Backup) ([]byte, error) {
	return c.link.Call(ctx, request.AppendFrame(nil))
}
