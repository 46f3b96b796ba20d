package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// Change sends a request to the HTTP API at an escaped path, and decodes the result into v. Unlike Fetch it goes on to
// another node only if it could not connect, so that no change is made twice.
func (c Client) Change(ctx context.Context, method, path string, body, v any) error {
	ctx, cancel := c.inv.RequestContext(ctx)
	defer cancel()
	hosts, web, err := c.hostsAndTransport()
	if err != nil {
		return err
	}
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	var r response
	for _, host := range hosts {
		r, err = web.send(ctx, method, web.scheme+"://"+host+"/api/v1"+path, text)
		if failed := (*net.OpError)(nil); !errors.As(err, &failed) || failed.Op != "dial" {
			break
		}
	}
	switch {
	case err == nil:
		return json.Unmarshal(r.body, v)
	case exit.HasCode(err):
		return err
	}
	return exit.With(exit.Unreachable, err)
}
