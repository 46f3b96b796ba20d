package native

import (
	"encoding/json"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// auditActionSetDefinition is the audit log's name for a DEFINITION that changes a placement.
const auditActionSetDefinition = "definition.set"

// grantNeededForDefinition returns the grant that a DEFINITION needs. Access to one part of a definition needs the same
// grant as the equivalent DECLARE.
func grantNeededForDefinition(m *protocol.Definition) access.Need {
	var read, write access.Action
	switch m.Scope {
	case protocol.DefinitionSettings:
		read, write = access.Describe, access.ManageTopic
	case protocol.DefinitionGroup:
		read, write = access.DescribeGroup, access.ManageGroup
	case protocol.DefinitionNewGroup:
		read, write = access.DescribeGroup, access.CreateGroup
	case protocol.DefinitionList, protocol.DefinitionWhole:
		return access.Need{Action: access.ManageCluster}
	}
	if len(m.Write) > 0 {
		return access.Need{Action: write, Topic: m.Topic, Group: m.Group}
	}
	return access.Need{Action: read, Topic: m.Topic, Group: m.Group}
}

var _ coord.GroupCreator = (*conn)(nil)

// CreatedGroup implements coord.GroupCreator; see grants.claimNewGroupReset.
func (c *conn) CreatedGroup(topic, group string) {
	if c.grants != nil {
		c.grants.lastCreatedGroup.Store(&access.Need{Action: access.CreateGroup, Topic: topic, Group: group})
	}
}

// auditDefinition arranges for a write to be logged if it has changed the placement.
func (c *conn) auditDefinition(req uint64, payload []byte) {
	var m protocol.Definition
	if m.Decode(payload) != nil || len(m.Write) == 0 {
		return
	}
	change := access.Change{Op: auditActionSetDefinition, Topic: m.Topic, Group: m.Group}
	c.responseObservers.add(req, func(response []byte) []byte {
		var ok protocol.OKFrame
		var result definition.Result
		switch code := errorCode(response); {
		case response == nil:
			change.Unconfirmed = "the connection closed before the response"
		case mayHaveCommitted(auditActionSetDefinition, code):
			change.Unconfirmed = code.Name()
		case code != 0 || ok.Decode(response[protocol.HeaderSize:]) != nil:
			return response
		case json.Unmarshal(ok.Result, &result) != nil || !result.Changed:
			return response
		}
		c.session.Changed(change)
		return response
	})
}
