package share

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
)

// The configs of the resource type GROUP. Package groups reads the last two.
const (
	offsetReset       = "share.auto.offset.reset"
	lockDuration      = "share.record.lock.duration.ms"
	deliveryLimit     = "share.delivery.count.limit"
	isolationLevel    = "share.isolation.level"
	sessionTimeout    = "share.session.timeout.ms"
	heartbeatInterval = "share.heartbeat.interval.ms"
	consumerTimeout   = "consumer.session.timeout.ms"
	consumerInterval  = "consumer.heartbeat.interval.ms"

	resetLatest  = "latest"
	maxTimeoutMs = 3_600_000
)

// configRule has a config's default and, for a number, its range.
type configRule struct {
	fallback string
	min, max int64
}

var configRules = map[string]configRule{
	offsetReset:       {fallback: resetLatest},
	isolationLevel:    {fallback: "read_committed"},
	lockDuration:      {"", metadata.MinLease.Milliseconds(), metadata.MaxLease.Milliseconds()}, // the broker's lease
	deliveryLimit:     {"5", 1, math.MaxUint16},
	sessionTimeout:    {"45000", 1000, maxTimeoutMs},
	consumerTimeout:   {"45000", 1000, maxTimeoutMs},
	heartbeatInterval: {"1000", 100, maxTimeoutMs},
	consumerInterval:  {"1000", 100, maxTimeoutMs},
}

// configs are those that are set on a group. Their values have passed checkConfig.
type configs map[string]string

func (c configs) get(name string) string { return cmp.Or(c[name], configRules[name].fallback) }

// number returns 0 for a config that has neither a value nor a default.
func (c configs) number(name string) int64 {
	n, _ := strconv.ParseInt(c.get(name), 10, 64)
	return n
}

func (c configs) duration(name string) time.Duration {
	return time.Duration(c.number(name)) * time.Millisecond
}

// byDurationPattern matches the ISO 8601 durations of days and smaller units.
var byDurationPattern = regexp.MustCompile(
	`^by_duration:(?i:P(?:(\d{1,9})D)?(?:T(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,12}(?:\.\d{0,9})?)S)?)?)$`)

// resetAge parses a value such as "by_duration:PT1H".
func resetAge(value string) (age time.Duration, ok bool) {
	const day, longest = 24 * 3600, 100 * 365 * 24 * 3600
	parts := byDurationPattern.FindStringSubmatch(value)
	if parts == nil || strings.ContainsAny(value[len(value)-1:], "PTpt") {
		return 0, false
	}
	seconds := 0.0
	for i, unit := range []float64{day, 3600, 60, 1} {
		n, _ := strconv.ParseFloat(parts[i+1], 64) // 0 if it is left out
		seconds += n * unit
	}
	return time.Duration(min(seconds, longest) * float64(time.Second)), true
}

// checkConfig returns the form in which a value is stored.
func checkConfig(name, value string) (string, error) {
	rule, known := configRules[name]
	switch value = strings.TrimSpace(value); {
	case strings.HasPrefix(name, "errors.deadletterqueue."):
		return "", fmt.Errorf("%.80q is not offered: a group's dead letters always go to $dlq.<group>", name)
	case !known:
		return "", fmt.Errorf("%.80q is not offered: groups have %s", name,
			strings.Join(slices.Sorted(maps.Keys(configRules)), ", "))
	case name == isolationLevel && value != rule.fallback:
		return "", fmt.Errorf("%s is %.80q: share groups are always read_committed", name, value)
	case name == offsetReset:
		if _, ok := resetAge(value); !ok && value != resetLatest && value != "earliest" {
			return "", fmt.Errorf("%s is %.80q: use latest, earliest or an age such as by_duration:PT1H", name, value)
		}
	case rule.max > 0:
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil || n < rule.min || n > rule.max {
			return "", fmt.Errorf("%s is %.80q: use %d to %d", name, value, rule.min, rule.max)
		}
		value = strconv.FormatInt(n, 10)
	}
	return value, nil
}

// ConfigEdit is one operation on a config.
type ConfigEdit = kmsg.IncrementalAlterConfigsRequestResourceConfig

// edited returns a copy of c with the edits applied.
func (c configs) edited(edits []ConfigEdit) (configs, refusal) {
	next := configs{}
	maps.Copy(next, c)
	for _, e := range edits {
		var err error
		switch {
		case e.Op == kmsg.IncrementalAlterConfigOpDelete:
			delete(next, e.Name)
		case e.Value == nil || e.Op < 0 || e.Op > kmsg.IncrementalAlterConfigOpSubtract:
			return nil, refuse(api.ErrInvalidRequest, "the operation on %.80q is unknown or has no value", e.Name)
		case e.Op != kmsg.IncrementalAlterConfigOpSet:
			err = fmt.Errorf("append and subtract apply only to lists, and %.80q is not one", e.Name)
		default:
			next[e.Name], err = checkConfig(e.Name, *e.Value)
		}
		if err != nil {
			return nil, refuse(api.ErrInvalidConfig, "%v", err)
		}
	}
	for _, pair := range [][2]string{{sessionTimeout, heartbeatInterval}, {consumerTimeout, consumerInterval}} {
		if next.number(pair[0]) <= next.number(pair[1]) {
			return nil, refuse(api.ErrInvalidConfig, "%s must be greater than %s", pair[0], pair[1])
		}
	}
	return next, refusal{}
}

// queuePatch returns the native settings for the configs that were set or removed on the way from was to c, or nil.
// A queue's other settings may have been changed natively, and stay.
func (c configs) queuePatch(was configs, edits []ConfigEdit) []byte {
	patch := map[string]*int64{}
	for name, setting := range map[string]string{lockDuration: "lease_ms", deliveryLimit: "max_attempts"} {
		named := slices.ContainsFunc(edits, func(e ConfigEdit) bool { return e.Name == name })
		if c[name] != was[name] || (named && c[name] != "") {
			if patch[setting] = nil; c.number(name) != 0 {
				patch[setting] = new(c.number(name))
			}
		}
	}
	if len(patch) == 0 {
		return nil
	}
	text, _ := json.Marshal(patch) // numbers always encode
	return text
}

// snapshotAnyGroup is snapshotGroup for a group of any type.
func (co *Coordinator) snapshotAnyGroup(t *term, q queueAdmin) (groupSnapshot, refusal) {
	others, code := co.opts.Groups.Topics(q.call, q.group)
	if code != 0 {
		return groupSnapshot{}, refusal{code: code}
	}
	s, r := co.snapshotGroup(t, q)
	s.topics = append(s.topics, others...)
	return s, r
}

// asConfigResult returns r as the result of a request that clients send to any node.
func (r refusal) asConfigResult() (int16, *string) {
	switch r.code {
	case api.ErrNotCoordinator, api.ErrCoordinatorNotAvailable:
		return api.ErrNotController, r.text
	case codeInvalidGroupID:
		return api.ErrInvalidRequest, new("the group id is empty or invalid")
	}
	return r.code, r.text
}

// DescribeConfigs fills in the configs of a group of any type, or of an unused id.
func (co *Coordinator) DescribeConfigs(c *api.Call, out *kmsg.DescribeConfigsResponseResource) {
	var s groupSnapshot
	t, r := co.servingTerm(c)
	if r.code == 0 {
		q, cancel := t.newQueueAdmin(c, out.ResourceName)
		defer cancel()
		s, r = co.snapshotAnyGroup(t, q)
	}
	if r.code == 0 && !groups.MayAccess(c, access.DescribeGroup, out.ResourceName, s.topics) {
		r = errGroupDenied
	}
	out.ErrorCode, out.ErrorMessage = r.asConfigResult()
	if r.code != 0 {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(configRules)) {
		e := kmsg.DescribeConfigsResponseResourceConfig{
			Name: name, Value: new(cmp.Or(s.configs.get(name), fmt.Sprint(co.opts.DefaultLease.Milliseconds()))),
			IsDefault: true, Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeString,
		}
		if configRules[name].max > 0 {
			e.ConfigType = kmsg.ConfigTypeInt
		}
		if s.configs[name] != "" {
			e.IsDefault, e.Source = false, kmsg.ConfigSourceGroupConfig
		}
		out.Configs = append(out.Configs, e)
	}
}

// ConfigChange changes a group's configs. Replace clears them before the edits.
type ConfigChange struct {
	Group                 string
	Edits                 []ConfigEdit
	Replace, ValidateOnly bool
}

// AlterConfigs commits a change for a group of any type, or for an unused id.
func (co *Coordinator) AlterConfigs(ctx context.Context, c *api.Call, ch ConfigChange) (code int16, message *string) {
	t, r := co.servingTerm(c)
	if r.code == 0 {
		r = co.alterConfigs(t, queueAdmin{ctx, c, ch.Group, t}, ch)
	}
	return r.asConfigResult()
}

func (co *Coordinator) alterConfigs(t *term, q queueAdmin, ch ConfigChange) refusal {
	defer co.groupLocks.lock(ch.Group)()
	s, r := co.snapshotAnyGroup(t, q)
	if r.code != 0 {
		return r
	}
	// A group without topics may get any later.
	if (len(s.topics) == 0 && !q.call.May(access.Need{Action: access.ManageCluster})) ||
		!groups.MayAccess(q.call, access.ManageGroup, ch.Group, s.topics) {
		return refuse(errGroupDenied.code, `this needs an admin grant for the group's topics, or for "*" without any`)
	}
	next := s.configs
	if ch.Replace {
		next = nil
	}
	if next, r = next.edited(ch.Edits); r.code != 0 || ch.ValidateOnly {
		return r
	}
	// The queues come first, so that repeating a failed request completes it.
	if patch := next.queuePatch(s.configs, ch.Edits); patch != nil {
		for i := range s.queues {
			if err := q.update(s.queues[i].Topic, patch); err != nil {
				return q.refusalFor(err)
			}
		}
	}
	r.code = co.opts.Groups.SetConfigs(q.call, ch.Group, next)
	if r.code == 0 {
		detail, _ := json.Marshal(next) // strings always encode
		q.call.Session.Changed(access.Change{Op: "group.update", Group: ch.Group, Detail: string(detail)})
	}
	return r
}
