package definition

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxPause is the longest pause before the steps are repeated with a new ticket.
const maxPause = 50 * time.Millisecond

var (
	// ErrIndependent reports that a share keeps its own settings and groups, so there is nothing to carry.
	ErrIndependent = errors.New("the share does not follow a definition")
	// ErrNoAuthority reports that the first share is not the topic's authority, or not yet.
	ErrNoAuthority = errors.New("the first share is not the authority for the topic's definition yet")
	// ErrOtherTopic reports that a replica group has another topic of the same name.
	ErrOtherTopic = fmt.Errorf("the replica group has another topic of this name: %w", protocol.CodeUnknownTopic)
)

// Share is a connection to the replica group of a share.
type Share interface {
	// ShareDefinition sends a request and returns its result. A broker without the request gives
	// protocol.CodeFeatureNotEnabled.
	ShareDefinition(ctx context.Context, m protocol.Definition) ([]byte, error)
}

// Part selects a topic's whole definition, its settings or one group.
type Part struct {
	Route *protocol.TopicRoute
	Scope protocol.DefinitionScope
	Group string
}

// List returns the status of every share that a replica group stores. A broker that is too old reports none.
func List(ctx context.Context, s Share) (list []Status, err error) {
	err = call(ctx, s, protocol.Definition{Scope: protocol.DefinitionList}, &list)
	if errors.Is(err, protocol.CodeFeatureNotEnabled) {
		return nil, nil
	}
	return list, err
}

// Read returns a share's copy of the part. That of a broker which is too old is empty and Independent.
func (p Part) Read(ctx context.Context, s Share) (Copy, error) {
	var c Copy
	switch err := call(ctx, s, p.request(), &c); {
	case errors.Is(err, protocol.CodeFeatureNotEnabled):
		return Copy{Status: Status{Role: Independent}}, nil
	case err != nil:
		return c, err
	case c.Status.Route != p.Route.ID:
		return c, ErrOtherTopic
	}
	return c, nil
}

func (p Part) request() protocol.Definition {
	return protocol.Definition{Scope: p.Scope, Topic: p.Route.Topic, Group: p.Group}
}

func (p Part) write(ctx context.Context, s Share, w Write) (r Result, err error) {
	m := p.request()
	w.Route = p.Route.ID
	m.Write, err = json.Marshal(w)
	if err != nil {
		return r, err
	}
	err = call(ctx, s, m, &r)
	return r, err
}

func call(ctx context.Context, s Share, m protocol.Definition, result any) error {
	text, err := s.ShareDefinition(ctx, m)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, result); err != nil {
		return fmt.Errorf("decoding the definition of %q: %w", m.Topic, err)
	}
	return nil
}

// repeat calls attempt until it fails or its result is not stale.
func repeat(ctx context.Context, attempt func() (Result, error)) (changed bool, err error) {
	for {
		if r, err := attempt(); err != nil || !r.Stale {
			return r.Changed, err
		}
		select {
		case <-ctx.Done():
			return false, fmt.Errorf("the share's definition keeps changing: %w", ctx.Err())
		case <-time.After(rand.N(maxPause)):
		}
	}
}

// Carry copies the settings or one group from the authority to a follower. It returns the authority's part.
func (p Part) Carry(ctx context.Context, authority, follower Share) (d Definition, err error) {
	_, err = repeat(ctx, func() (Result, error) {
		to, err := p.Read(ctx, follower)
		if err != nil {
			return Result{}, err
		}
		if to.Status.Role == Independent {
			return Result{}, ErrIndependent
		}
		from, err := p.Read(ctx, authority)
		if err != nil {
			return Result{}, err
		}
		if from.Status.Role != Authority || from.Status.Version < to.Status.Version {
			return Result{}, ErrNoAuthority
		}
		d = from.Definition
		if (p.Scope == protocol.DefinitionNewGroup && len(d.Groups) == 0) || inPlace(&d, &to.Definition) {
			return Result{}, nil
		}
		return p.write(ctx, follower, Write{Ticket: to.Ticket, Definition: d})
	})
	return d, err
}

// inPlace reports whether a follower has a part already. A group that neither has may still be reserved there.
func inPlace(want, have *Definition) bool {
	same := func(a, b Group) bool { return a.ID == b.ID && bytes.Equal(a.Settings, b.Settings) }
	return len(want.Settings)+len(want.Groups) > 0 && bytes.Equal(want.Settings, have.Settings) &&
		slices.EqualFunc(want.Groups, have.Groups, same)
}

// Converge gives another share the authority's whole definition, and thereby confirms it. It reports whether the share
// was different. What only that share knows is first merged into the definition.
func Converge(ctx context.Context, r *protocol.TopicRoute, authority, other Share) (changed bool, err error) {
	p := Part{Route: r, Scope: protocol.DefinitionWhole}
	return repeat(ctx, func() (Result, error) {
		to, err := p.Read(ctx, other)
		if err != nil {
			return Result{}, err
		}
		if !to.Status.Storable {
			return Result{}, ErrIndependent
		}
		from, err := p.Read(ctx, authority)
		if err != nil {
			return Result{}, err
		}
		if from.Status.Role != Authority {
			return Result{}, ErrNoAuthority
		}
		unknown := func(g Group) bool { return from.Definition.Group(g.Name) == nil }
		if to.Status.Version > from.Status.Version ||
			(to.Status.Role == Independent && slices.ContainsFunc(to.Definition.Groups, unknown)) {
			_, err := p.appoint(ctx, authority, []Copy{from, to})
			return Result{Stale: true}, err
		}
		return p.write(ctx, other, Write{Ticket: to.Ticket, Definition: from.Definition})
	})
}

// Appoint makes the first of a topic's shares its authority, with a definition merged from all of them. It does nothing
// if that share is the authority already. The first appointment needs feature level 3 in every share.
func Appoint(ctx context.Context, r *protocol.TopicRoute, shares []Share) (appointed bool, err error) {
	p := Part{Route: r, Scope: protocol.DefinitionWhole}
	return repeat(ctx, func() (Result, error) {
		copies := make([]Copy, len(shares))
		for i, s := range shares {
			var err error
			if copies[i], err = p.Read(ctx, s); err != nil || copies[0].Status.Role == Authority {
				return Result{}, err
			}
			if first := copies[0].Status; !first.Storable || (!copies[i].Status.Storable && first.Role == Independent) {
				return Result{}, ErrIndependent
			}
		}
		return p.appoint(ctx, shares[0], copies)
	})
}

func (p Part) appoint(ctx context.Context, first Share, copies []Copy) (Result, error) {
	merged, err := Merge(copies)
	if err != nil {
		return Result{}, err
	}
	r, err := p.write(ctx, first, Write{Ticket: copies[0].Ticket, Definition: merged, Appoint: true})
	r.Changed = err == nil && !r.Stale
	return r, err
}
