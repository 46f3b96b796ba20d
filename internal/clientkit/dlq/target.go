package dlq

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/deadletter"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// targetOf returns the only group that is to get l's message, or "" for all. No group has had the message of an
// undecided transaction, so all of them get it.
func (o *Origins) targetOf(l *Letter) string {
	if l.Envelope.Reason == deadletter.ReasonUndecided {
		return ""
	}
	return o.OnlyGroup
}

// checkTarget returns a Refusal unless messages of a topic can be redriven to OnlyGroup alone.
func (o *Origins) checkTarget(ctx context.Context, topic string) error {
	features, err := o.Client.Features(ctx)
	if err != nil {
		return err
	}
	if !features.Has(protocol.FeatureRedriveToGroup) {
		return Refusal(fmt.Sprintf("a redrive to one group needs feature level %d: upgrade every node and run "+
			"'mortarmq cluster finalize', or redrive to all groups", feature.RedriveToGroup.Level))
	}
	switch exists, err := o.Client.HasGroup(ctx, topic, o.OnlyGroup); {
	case errors.Is(err, client.ErrAccessDenied): // a redrive needs no grant on the group, and keeps the dead letter
		return nil
	case err == nil && !exists:
		return Refusal(fmt.Sprintf("topic %q has no group %q any more, so nobody would get the message: "+
			"create the group, or redrive to all groups", topic, o.OnlyGroup))
	default:
		return err
	}
}

// addressedTo returns p for a redriven message that only group gets, or all groups if that is "".
func addressedTo(p client.Properties, group string) client.Properties {
	p.Headers = without(p.Headers, batch.GroupHeader)
	if group != "" {
		p.Headers = append(p.Headers, client.Header{Name: batch.GroupHeader, Value: []byte(group)})
	}
	return p
}

// without returns a copy of headers that has none called name.
func without(headers []client.Header, name string) []client.Header {
	return slices.DeleteFunc(slices.Clone(headers), func(h client.Header) bool { return h.Name == name })
}
