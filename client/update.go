package client

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// ErrBrokerTooOld reports that the broker predates the request. Nothing was changed.
var ErrBrokerTooOld = errors.New("the broker is too old for this request")

const mergeSettingsFlags = protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate | protocol.DeclareFlagMerge

// UpdateTopic changes the settings that patch names and keeps all others. patch is a JSON object such as
// {"retention_ms":86400000}, in which null restores a default. Package client/admin has typed settings. The broker
// merges atomically, so concurrent updates of different settings all take effect.
//
// The error is ErrUnknownTopic for a missing topic, ErrInvalidTopic for invalid settings, and ErrBrokerTooOld if the
// broker cannot merge.
func (c *Client) UpdateTopic(ctx context.Context, name string, patch []byte) error {
	err := protocol.ValidateDelete([]byte(name))
	if err == nil && len(patch) > math.MaxUint16 {
		err = fmt.Errorf("the settings are %d bytes long; the limit is %d", len(patch), math.MaxUint16)
	}
	if err != nil {
		return fmt.Errorf("update %q: %w", name, err)
	}
	_, err = c.declare(ctx, "update", &protocol.Declare{
		Topic: []byte(name), Flags: mergeSettingsFlags, Settings: patch,
	})
	return translateMergeError(err, fmt.Sprintf("topic %q", name), `SetTopic or "mortarmq topics set"`)
}

// UpdateGroup is UpdateTopic for a consumer group, with a patch such as {"lease_ms":60000}. Members keep running, as
// with SetGroup.
//
// The error is ErrUnknownGroup for a missing group, and ErrInvalidGroupSettings for invalid settings.
func (c *Client) UpdateGroup(ctx context.Context, topic, group string, patch []byte) error {
	_, err := c.declareGroup(ctx, "update", topic, group, &protocol.Declare{Flags: mergeSettingsFlags, Settings: patch})
	// Return the error for an invalid name unchanged. It has the same code as an old broker's refusal, so it would be
	// mistaken for ErrBrokerTooOld.
	if validateGroup(topic, group) != nil {
		return err
	}
	return translateMergeError(err, fmt.Sprintf("group %q of topic %q", group, topic), `SetGroup or "mortarmq groups set"`)
}

// translateMergeError turns the refusal of a broker that does not know the MERGE flag into ErrBrokerTooOld. Such a
// broker reports a malformed payload, which has no other cause for these requests.
func translateMergeError(err error, what, instead string) error {
	if !errors.Is(err, protocol.CodeMalformedPayload) {
		return err
	}
	return fmt.Errorf("update %s: %w: upgrade the broker, or give every setting to %s", what, ErrBrokerTooOld, instead)
}
