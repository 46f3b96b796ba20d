package upgrade

import (
	"regexp"
	"strings"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const timeLagField = "lag_ms"

var knownTimeLag = regexp.MustCompile(`"` + timeLagField + `": ?\d`)

// awaitTimeLags waits until the leader's metrics and routes, and v's commands, have the time lags of the groups of
// seedDeadLetters, seedRunningJob and seedKafkaGroup.
func awaitTimeLags(d *deployment, v *version) {
	for _, series := range []string{
		`mortarmq_group_lag_seconds{group="workers"`,
		`mortarmq_group_lag_seconds{group="texters"`,
		`mortarmq_kafka_group_lag_seconds{group="analytics"`,
	} {
		await.True(d.t, "the metrics have "+series, func() bool { return strings.Contains(d.get("/metrics"), series) })
	}
	for _, route := range []string{
		"/groups?topic=texts", "/stats?topic=texts&group=texters",
		"/api/v1/topics/texts/groups/texters", "/api/v1/kafka-groups/analytics",
	} {
		await.True(d.t, route+" has a time lag", func() bool { return knownTimeLag.MatchString(d.get(route)) })
	}
	for _, command := range []string{"groups list", "groups describe texters", "groups describe analytics"} {
		await.True(d.t, command+" prints a time lag", func() bool {
			return knownTimeLag.MatchString(d.cli(v, "--json "+command).output(d.t))
		})
	}
}
