package native

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// handleIdentify records the client's name. IDENTIFY has no response, and is allowed only after a successful CONNECT.
func (c *conn) handleIdentify(payload []byte) {
	var m protocol.Identify
	if err := m.Decode(payload); err != nil {
		c.failAndClose(protocol.CodeMalformedPayload, protocol.OpIdentify, errorText(err, protocol.CodeMalformedPayload))
		return
	}
	named := *c.login.Load()
	named.clientName = protocol.CleanClientName(m.Name)
	c.login.Store(&named)
}

var _ port.NamedClient = (*conn)(nil)

// Names implements port.NamedClient.
func (c *conn) Names() (client, user string) {
	if l := c.login.Load(); l != nil {
		return l.clientName, l.user
	}
	return "", ""
}
