package client

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// ShareDefinition sends a DEFINITION to the Client's own replica group, and returns the result. Like SetRoute, it is
// the controller's call.
func (c *Client) ShareDefinition(ctx context.Context, m protocol.Definition) ([]byte, error) {
	if max(len(m.Topic), len(m.Group)) > math.MaxUint8 || len(m.Write) > protocol.MaxDefinitionLen {
		return nil, fmt.Errorf("definition of %.64q: names have at most %d bytes, and a definition %d",
			m.Topic, math.MaxUint8, protocol.MaxDefinitionLen)
	}
	return c.link.Call(ctx, m.AppendFrame(nil))
}

// definitionPart is one part of a spread topic's definition: its settings, or one of its consumer groups. A change is
// made in the first share, called the authority, and is then copied to the other shares, called followers. The
// controller copies it to the shares that the client cannot reach.
type definitionPart struct {
	definition.Part
	client *Client
}

func (c *Client) definitionPart(r *Route, scope protocol.DefinitionScope, group string) definitionPart {
	return definitionPart{definition.Part{Route: r, Scope: scope, Group: group}, c}
}

// partChangedBy returns the part that a DECLARE changes.
func (c *Client) partChangedBy(r *Route, m *protocol.Declare) definitionPart {
	switch {
	case m.Flags&protocol.DeclareFlagGroup == 0:
		return c.definitionPart(r, protocol.DefinitionSettings, "")
	case m.Flags&(protocol.DeclareFlagUpdate|protocol.DeclareFlagDelete) == 0:
		return c.definitionPart(r, protocol.DefinitionNewGroup, string(m.Group))
	}
	return c.definitionPart(r, protocol.DefinitionGroup, string(m.Group))
}

// lookUpExistence reports whether the topic has a definition, and whether the consumer group exists. It uses the first
// share that responds. However, only share 0 can say that the group does not exist, because the copies in the shares
// that follow it may be outdated.
func (p definitionPart) lookUpExistence(ctx context.Context) (defined, groupExists bool, err error) {
	shares := p.client.ensurePlacementClients(p.Route)
	if isDeadLetterTopic(p.Route.Topic) || len(shares) == 0 {
		return false, false, nil
	}
	found, err := firstResponse(ctx, shares, func(ctx context.Context, share *Client) (definition.Copy, error) {
		c, err := p.Read(ctx, share)
		if err == nil && share != shares[0] && c.Status.Role == definition.Follower && len(c.Definition.Groups) == 0 {
			err = definition.ErrNoAuthority
		}
		return c, err
	})
	if err != nil {
		return false, false, p.authorityError(err)
	}
	return found.Status.Role != definition.Independent, len(found.Definition.Groups) > 0, nil
}

func (p definitionPart) authorityError(err error) error {
	return &ShareError{p.Route.Shares[0].Group,
		fmt.Errorf("the authority for the settings and consumer groups of %q: %w", p.Route.Topic, err)}
}

// declare carries out the DECLARE m in the first share, and copies the change to the other shares. The function send
// must send m to the share that it is given.
func (p definitionPart) declare(ctx context.Context, m *protocol.Declare, groupExists bool, send placementFunc) error {
	c, r := p.client, p.Route
	authority, err := c.ShareClient(r.Shares[0])
	if err != nil {
		return err
	}
	if p.Scope == protocol.DefinitionNewGroup && m.StartPolicy == protocol.StartLatest && !groupExists {
		err := p.forEachLaterPlacement(ctx, func(ctx context.Context, i int, share *Client) error {
			if err := send(ctx, i, share); !errors.Is(err, protocol.CodeGroupExistsMismatch) {
				return err
			}
			return nil // an earlier attempt has reserved the group here; the first share checks the settings
		})
		if err != nil {
			return wrapStartLatestError(err)
		}
	}
	if err := send(ctx, 0, authority); err != nil {
		return &ShareError{r.Shares[0].Group, err}
	}
	err = p.forEachLaterPlacement(ctx, func(ctx context.Context, i int, share *Client) error {
		if _, err := p.Carry(ctx, authority, share); !errors.Is(err, definition.ErrIndependent) {
			return err
		}
		return send(ctx, i, share)
	})
	if err != nil {
		return fmt.Errorf("the change is recorded, and the controller will complete it: %w", err)
	}
	return nil
}

// placementFunc is what EachShare calls.
type placementFunc = func(ctx context.Context, i int, share *Client) error

func (p definitionPart) forEachLaterPlacement(ctx context.Context, f placementFunc) error {
	return p.client.EachShare(ctx, *p.Route, func(ctx context.Context, i int, share *Client) error {
		if i == 0 {
			return nil
		}
		return f(ctx, i, share)
	})
}

// ensureGroup copies the consumer group from the topic's first share to the given share, if that lacks it, and reports
// whether the group exists. It returns definition.ErrIndependent if the share does not follow the topic's definition.
// If the function before is not nil, it is called just before the first share is asked.
func (p definitionPart) ensureGroup(ctx context.Context, share *Client, before func()) (exists bool, err error) {
	if isDeadLetterTopic(p.Route.Topic) {
		return false, definition.ErrIndependent
	}
	local, err := p.client.definitionPart(p.Route, protocol.DefinitionGroup, p.Group).Read(ctx, share)
	switch {
	case err != nil:
		return false, err
	case local.Status.Role == definition.Independent:
		return false, definition.ErrIndependent
	case local.Status.Role == definition.Authority || len(local.Definition.Groups) > 0:
		return len(local.Definition.Groups) > 0, nil
	case before != nil:
		before()
	}
	authority, err := p.client.ShareClient(p.Route.Shares[0])
	if err != nil {
		return false, err
	}
	d, err := p.Carry(ctx, authority, share)
	return len(d.Groups) > 0, err
}
