package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// checkName is port.CheckShare for a request that has the topic's name.
func (c *Coordinator) checkName(name string, client Client) error {
	return port.CheckShare(c.meta.Routes().Find(name), client)
}

// checkDeclaration is port.CheckShare for a DECLARE.
func (c *Coordinator) checkDeclaration(d *declaration) error {
	r := c.meta.Routes().Find(d.name)
	switch {
	case r == nil || d.route != nil:
		return nil
	case d.group == nil && d.flags&protocol.DeclareFlagDelete != 0:
		return fmt.Errorf("topic %.64q is spread over replica groups: delete it with mortarctl: %w", d.name, protocol.CodeSpreadTopic)
	}
	return port.CheckShare(r, c.refs[d.ref].client)
}

// RefuseShare answers a request with an error, and returns true, if t is a share that the client may not use in this way. Any goroutine may
// call it.
func (c *Coordinator) RefuseShare(t *Topic, client Client, req uint64, op protocol.Op) bool {
	return c.registry.RefuseShare(t, client, req, op)
}
