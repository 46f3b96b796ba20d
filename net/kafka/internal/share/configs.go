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

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
)

// The names of the configs that Kafka's resource type GROUP has. The two that begin with "consumer." are used by
// package groups.
const (
	configOffsetReset               = "share.auto.offset.reset"
	configLockDuration              = "share.record.lock.duration.ms"
	configDeliveryLimit             = "share.delivery.count.limit"
	configIsolationLevel            = "share.isolation.level"
	configSessionTimeout            = "share.session.timeout.ms"
	configHeartbeatInterval         = "share.heartbeat.interval.ms"
	configConsumerSessionTimeout    = "consumer.session.timeout.ms"
	configConsumerHeartbeatInterval = "consumer.heartbeat.interval.ms"

	resetLatest  = "latest"
	maxTimeoutMs = 3_600_000
)

// configRule has a config's default and, for a number, its range. The default of configLockDuration is empty, which
// stands for Options.DefaultLease.
type configRule struct {
	defaultValue string
	min, max     int64
}

var configRules = map[string]configRule{
	configOffsetReset:               {defaultValue: resetLatest},
	configIsolationLevel:            {defaultValue: "read_committed"},
	configLockDuration:              {"", metadata.MinLease.Milliseconds(), metadata.MaxLease.Milliseconds()},
	configDeliveryLimit:             {"5", 1, math.MaxUint16},
	configSessionTimeout:            {"45000", 1000, maxTimeoutMs},
	configConsumerSessionTimeout:    {"45000", 1000, maxTimeoutMs},
	configHeartbeatInterval:         {"1000", 100, maxTimeoutMs},
	configConsumerHeartbeatInterval: {"1000", 100, maxTimeoutMs},
}

// configs holds the configs that are set on a group, by name. Their values have passed checkConfig.
type configs map[string]string

func (c configs) get(name string) string { return cmp.Or(c[name], configRules[name].defaultValue) }

// intValue returns a numeric config. It returns 0 if the config has neither a value nor a default.
func (c configs) intValue(name string) int64 {
	n, _ := strconv.ParseInt(c.get(name), 10, 64)
	return n
}

func (c configs) duration(name string) time.Duration {
	return time.Duration(c.intValue(name)) * time.Millisecond
}

// byDurationPattern matches the ISO 8601 durations of days and smaller units.
var byDurationPattern = regexp.MustCompile(
	`^by_duration:(?i:P(?:(\d{1,9})D)?(?:T(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,12}(?:\.\d{0,9})?)S)?)?)$`)

// parseResetAge parses a value such as "by_duration:PT1H".
func parseResetAge(value string) (age time.Duration, ok bool) {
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

// checkConfig validates a config's value, and returns it in the normalized form in which it is stored.
func checkConfig(name, value string) (string, error) {
	rule, known := configRules[name]
	switch value = strings.TrimSpace(value); {
	case strings.HasPrefix(name, "errors.deadletterqueue."):
		return "", fmt.Errorf("%.80q is not offered: a group's dead letters always go to $dlq.<group>", name)
	case !known:
		return "", fmt.Errorf("%.80q is not offered: groups have %s", name,
			strings.Join(slices.Sorted(maps.Keys(configRules)), ", "))
	case name == configIsolationLevel && value != rule.defaultValue:
		return "", fmt.Errorf("%s is %.80q: share groups are always read_committed", name, value)
	case name == configOffsetReset:
		if _, ok := parseResetAge(value); !ok && value != resetLatest && value != "earliest" {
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

// withEdits returns a copy of c with the edits applied.
func (c configs) withEdits(edits []ConfigEdit) (configs, refusal) {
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
	for _, pair := range [][2]string{{configSessionTimeout, configHeartbeatInterval},
		{configConsumerSessionTimeout, configConsumerHeartbeatInterval}} {
		if next.intValue(pair[0]) <= next.intValue(pair[1]) {
			return nil, refuse(api.ErrInvalidConfig, "%s must be greater than %s", pair[0], pair[1])
		}
	}
	return next, refusal{}
}

// queuePatch returns a JSON patch that applies the lock duration and the delivery limit in c to a work queue, or nil if
// there is nothing to apply. It includes a setting only if its value differs from that in the previous configs, or if
// the edits set it. Other settings are left alone, because a native client may have changed them.
func (c configs) queuePatch(previous configs, edits []ConfigEdit) []byte {
	patch := map[string]*int64{}
	for name, setting := range map[string]string{configLockDuration: "lease_ms", configDeliveryLimit: "max_attempts"} {
		named := slices.ContainsFunc(edits, func(e ConfigEdit) bool { return e.Name == name })
		if c[name] != previous[name] || (named && c[name] != "") {
			if patch[setting] = nil; c.intValue(name) != 0 {
				patch[setting] = new(c.intValue(name))
			}
		}
	}
	if len(patch) == 0 {
		return nil
	}
	text, _ := json.Marshal(patch) // numbers always encode
	return text
}

// snapshotAnyGroup is like snapshotGroup, for a group of any type.
func (co *Coordinator) snapshotAnyGroup(t *leaderTerm, q queueAdmin) (groupSnapshot, refusal) {
	others, code := co.opts.GroupCoordinator.GroupTopics(q.call, q.group)
	if code != 0 {
		return groupSnapshot{}, refusal{code: code}
	}
	s, r := co.snapshotGroup(t, q)
	s.topics = append(s.topics, others...)
	return s, r
}

// asConfigResult translates r for the response to a config request. Clients send those requests to any node, so they do
// not expect the error codes of a group coordinator.
func (r refusal) asConfigResult() (int16, *string) {
	switch r.code {
	case api.ErrNotCoordinator, api.ErrCoordinatorNotAvailable:
		return api.ErrNotController, r.message
	case codeInvalidGroupID:
		return api.ErrInvalidRequest, new("the group id is empty or invalid")
	}
	return r.code, r.message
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

// ConfigChange changes a group's configs. If ReplacesAll is set, all configs are cleared before the edits are applied.
type ConfigChange struct {
	Group                     string
	Edits                     []ConfigEdit
	ReplacesAll, ValidateOnly bool
}

// AlterConfigs commits a change for a group of any type, or for an unused id.
func (co *Coordinator) AlterConfigs(ctx context.Context, c *api.Call, ch ConfigChange) (code int16, message *string) {
	t, r := co.servingTerm(c)
	if r.code == 0 {
		r = co.alterConfigs(t, queueAdmin{ctx, c, ch.Group, t}, ch)
	}
	return r.asConfigResult()
}

func (co *Coordinator) alterConfigs(t *leaderTerm, q queueAdmin, ch ConfigChange) refusal {
	defer co.groupLocks.lock(ch.Group)()
	s, r := co.snapshotAnyGroup(t, q)
	if r.code != 0 {
		return r
	}
	// A group without topics may later consume any topic, so changing it needs a cluster administrator.
	if (len(s.topics) == 0 && !q.call.May(access.Need{Action: access.ManageCluster})) ||
		!groups.MayAccess(q.call, access.ManageGroup, ch.Group, s.topics) {
		return refuse(errGroupDenied.code, `this needs an admin grant for the group's topics, or for "*" without any`)
	}
	next := s.configs
	if ch.ReplacesAll {
		next = nil
	}
	if next, r = next.withEdits(ch.Edits); r.code != 0 || ch.ValidateOnly {
		return r
	}
	// Update the work queues before storing the configs. If either step fails, a retry then still sees the change and
	// completes it.
	if patch := next.queuePatch(s.configs, ch.Edits); patch != nil {
		for i := range s.queues {
			if err := q.update(s.queues[i].Topic, patch); err != nil {
				return q.refusalFor(err)
			}
		}
	}
	r.code = co.opts.GroupCoordinator.SetConfigs(q.call, ch.Group, next)
	if r.code == 0 {
		detail, _ := json.Marshal(next) // strings always encode
		q.call.Session.Changed(access.Change{Op: "group.update", Group: ch.Group, Detail: string(detail)})
	}
	return r
}
