package dlq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// targetOf returns the only group that is to get l's message, or "" for all. No group has had the message of an
// undecided transaction, so all of them get it.
func (o *Origins) targetOf(l *Letter) string {
	if o.AllGroups || l.Envelope.Reason == deadletter.ReasonUndecided {
		return ""
	}
	return l.group
}

// checkTarget returns a Refusal unless the messages of a topic that a group has failed can go where they are to.
func (o *Origins) checkTarget(ctx context.Context, topic, group string) error {
	if o.AllGroups {
		return o.checkNotCompacted(ctx, topic)
	}
	features, err := o.Client.Features(ctx)
	if err != nil {
		return err
	}
	if !features.Has(protocol.FeatureRedriveToGroup) {
		return Refusal("a redrive to one group needs a higher feature level: run 'mortarmq cluster finalize', " +
			"or redrive to all groups (--all-groups)")
	}
	switch exists, err := o.Client.HasGroup(ctx, topic, group); {
	case errors.Is(err, client.ErrAccessDenied): // a redrive needs no grant on the group, and keeps the dead letter
		return nil
	case err == nil && !exists:
		return Refusal(fmt.Sprintf("topic %q has no group %q any more, so nobody would get the message: "+
			"create the group, or redrive to all groups (--all-groups)", topic, group))
	default:
		return err
	}
}

// checkNotCompacted returns a Refusal for a compacted topic, in which a copy for all groups would replace the newer
// values of its key.
func (o *Origins) checkNotCompacted(ctx context.Context, topic string) error {
	text, err := o.Client.TopicSettings(ctx, topic)
	if err != nil {
		return err
	}
	var settings struct{ Compact bool }
	if err := json.Unmarshal(text, &settings); err != nil {
		return fmt.Errorf("read the settings of topic %q: %w", topic, err)
	}
	if settings.Compact {
		return Refusal(fmt.Sprintf("topic %q is compacted, so a redrive to all groups would replace the newer values "+
			"of its keys: redrive only to the group that failed (without --all-groups)", topic))
	}
	return nil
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
