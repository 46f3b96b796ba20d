package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A step is a command, the exit code that it has in the release, and the columns of its output (from 0) that differ between runs.
type step struct {
	command  string
	code     int
	volatile []int
	// volatileFields are the fields of its JSON that differ between runs, besides those of volatileField.
	volatileFields []string
	// seed, if set, runs before the command. It is for state that would make the output of other steps vary.
	seed func(*deployment)
}

// scripts has the commands, by the first supported release that has them. They run in turn, after seedDeadLetters,
// seedKafkaGroup and seedRetries. TEMP is an empty directory, and KAFKA is the address of the Kafka listener.
var scripts = [][]step{9: {
	{command: "version", volatile: []int{0, 1, 2}},
	{command: "hash-token example"},
	{command: "broker status", volatile: []int{1, 2, 3}},
	{command: "leader get"},
	{command: "topics create orders --partitions 1 --retention 7d --retention-bytes 1073741824"},
	{command: "topics create orders --partitions 1"},
	{command: "topics create orders --partitions 2", code: 4},
	{command: "topics create keyed --durability local"},
	{command: "pub orders first second --key k", volatile: []int{2}},
	{command: "pub orders < \ufeffbom\r\n\n\x1b[0m\xff\nunterminated", volatile: []int{2}},
	{command: "pub keyed --key-separator : < a:1\nb:2\nc:3:4\nd:5\ne:6\n", volatile: []int{2}},
	{command: "pub keyed later --partition 3 --delay 7d --durability quorum", volatile: []int{2}},
	{command: "topics list"},
	{command: "topics describe keyed"},
	{command: "groups create billing --topic orders --ordered --retry 1s,10s --max-attempts 7 --lease 90s --strategy circle"},
	{command: "groups create billing --topic orders --max-attempts 8", code: 4},
	{command: "groups describe billing --settings"},
	{command: "sub orders --group billing --exit-empty"},
	{command: "groups describe billing --partitions"},
	{command: "groups describe workers", volatile: []int{0}},
	{command: "groups reset billing --topic orders --to earliest --dry-run"},
	{command: "groups reset billing --topic orders --to 3"},
	{command: "groups set billing --topic orders --max-attempts 9"},
	{command: "groups describe billing --settings"},
	{command: "groups list"},
	{command: "topics describe orders"},
	{command: "topics set orders --retention 36h --retention-unread delete"},
	{command: "topics describe orders"},
	{command: `sub orders --from 2 --count 2 --format %p/%s/%k=%v\n`},
	{command: "sub orders --group everyone --broadcast --count 1"},
	{command: "dlq list workers"},
	{command: "dlq show workers 1"},
	{command: "dlq export workers"},
	{command: "dlq redrive workers --dry-run"},
	{command: "dlq redrive workers --limit 1"},
	{command: "dlq list workers --state redriven"},
	{command: "groups delete billing --topic orders"},
	{command: "groups delete billing --topic orders"},
	{command: "topics delete orders"},
	{command: "topics delete orders"},
	{command: "bench --messages 10", volatile: []int{2, 3, 4}},
	{command: "pub keyed --file testdata/missing", code: 2},
	{command: "pub", code: 2},
	{command: "pub keyed x --delay 41d", code: 2},
	{command: "topics list --unknown", code: 2},
	{command: "unknown", code: 2},
	{command: "pub missing x", code: 4},
	{command: "sub missing --group g", code: 4},
	{command: "topics describe missing", code: 4},
	{command: "groups describe missing", code: 4},
	{command: "topics create events --partitions 1 --index"},
	{command: "topics update events --retention 7d"},
	{command: "groups create paid --topic events --tags paid,sent --shared --max-members 5 --idle-expiry 7d"},
	{command: "groups update paid --topic events --lease 2m"},
	{command: "groups pause paid --topic events"},
	{command: "groups describe paid --settings"},
	{command: "groups resume paid --topic events"},
	{command: "pub events one --key k --header trace=7f --tag paid --id first --compression zstd", volatile: []int{2}},
	{command: `pub events --format json < {"key":"k","value":"two","tag":"other"}` + "\n" + `{"value_base64":"/w=="}`, volatile: []int{2}},
	{command: "sub events --exit-empty"},
	{command: "sub events --group paid --exit-empty"},
	{command: "find events --key k"},
	{command: "find events --id first"},
	{command: "trace events 0 1"},
	{command: "trace events 0 2 --group paid"},
	{command: "trace events 0 9", code: 4},
	{command: "tx prepare events three --producer-group checkout --check-after 1h", volatile: []int{0}},
	{command: "tx list events", volatile: []int{0}},
	{command: "tx commit nonsense", code: 2},
	{command: "topics describe events"},
	{command: "topics purge events --dry-run"},
	{command: "topics purge events --yes"},
	{command: "backup unfence"},
	{command: "backup verify testdata/missing", code: 2},
	{command: "topics create tickets -p 1"},
	{command: "group create support -t tickets --shared --ordered --max-age 7d"},
	{command: "groups show support --settings"},
	{command: "topics update tickets --partitions 3", code: 2},
	{command: "topics update tickets --partitions 3 --yes"},
	{command: "produce tickets one two three -p 2 -k k -H trace=7f --tag paid", volatile: []int{2}},
	{command: `consume tickets --last 2 -e --format %h/%{trace}/%g/%v\n`},
	{command: "topics purge tickets --partition 2 --before 3 --dry-run"},
	{command: "topics purge tickets --partition 2 --before 3 --yes"},
	{command: "sub tickets -g support -n 1"},
	{command: "groups reset support -t tickets --to latest --drop-delayed --dry-run"},
	{command: "dlq redrive workers --only-this-group"},
	{command: "connections nobody"},
	{command: "topic rm tickets"},
	// From here on, compaction's hidden topic may take the next topic id at any time.
	{command: "topic create prices -p 1 --compact --compact-min-lag 1h --compact-tombstone 2d"},
	{command: "topics update prices --kafka-config segment.ms=600000"},
	{command: "topics info prices"},
	{command: "pub prices x --delay 1h", code: 4, volatile: []int{2}},
	// Whether the group workers counts as stalled by now depends on the time, so it is not listed.
	{command: "groups create idle --topic clicks"},
	{command: "groups describe idle"},
	{command: "groups list --topic clicks"},
	{command: "topics describe clicks"},
	{command: "groups describe analytics"},
	{command: "groups reset analytics --topic clicks --to earliest --dry-run"},
	{command: "groups reset analytics --topic clicks --kafka --to 3"},
	{command: "groups describe analytics --kafka"},
	{command: "groups pause analytics --topic clicks", code: 4},
	{command: "groups delete analytics --kafka --topic clicks"},
	{command: "groups delete analytics --kafka"},
	{command: "topics purge prices --partition 0 --before 1 --dry-run"},
	{command: "dlq redrive workers --limit=", code: 2},
	{command: "hash-password < secret", volatile: []int{0}},
	{command: "hash-password --mechanism MD5 < secret", code: 2},
	{command: "users add shop --file TEMP/users.json --publish orders.* --monitor", volatile: []int{0}},
	{command: "users add billing --file TEMP/users.json --consume orders.* --groups billing", volatile: []int{0}},
	{command: "users add shop --file TEMP/users.json --publish *", code: 2},
	{command: "users remove shop --file TEMP/users.json"},
	{command: "auth check TEMP/users.json"},
	{command: "cluster init --hosts 127.0.0.1,127.0.0.2,127.0.0.3 --out TEMP/prod"},
	{command: "bench --rate 100 --duration 100ms", volatile: []int{2, 3, 4, 6, 7, 8, 9}},
	{command: "groups retries cleaners --topic chores"},
	{command: "groups retry cleaners --topic chores", code: 2},
	{command: "groups retry cleaners --topic chores --all --dry-run"},
	{command: "groups retry cleaners --topic chores --partition 0 --sequence 4", code: 4},
	{command: "groups retry cleaners --topic chores --partition 0 --sequence 1"},
	{command: "groups dead-letter cleaners --topic chores --partition 0 --sequence 2"},
	{command: "sub chores --group cleaners --shared --count 1"},
	{command: "groups dead-letter cleaners --topic chores --all --yes"},
	{command: "groups list --topic clicks --total-lag"},
	{command: "broker get /leader"},
	{command: "broker get /missing", code: 4},
	{command: "cluster init --add --name prod2 --hosts 127.0.0.4,127.0.0.5,127.0.0.6 --out TEMP/prod"},
	{command: "import kafka", code: 2},
	{command: "pub trials ends --id trial-7 --dedup 1h --delay 14d", volatile: []int{2}, seed: createTrials},
	{command: "pub trials ends --id trial-7 --dedup 1h --delay 14d", volatile: []int{2}},
	{command: "pub trials keyed --id trial-8 --dedup 1h --key customer-3 --murmur2", volatile: []int{2}},
	{command: "pub trials unnamed --dedup 1h", code: 2},
	{command: "pub trials plain --partition 0", volatile: []int{2}},
	{command: "cancel trials --id trial-7"},
	{command: "cancel trials --id trial-8 --key customer-3 --murmur2"},
	{command: "cancel trials --partition 0 --sequence 1"},
	{command: "cancel trials --id unknown", code: 4},
	{command: "cancel trials", code: 2},
	{command: "groups create notifier --topic trials --shared --max-in-flight 3 --max-rate 10/s"},
	{command: "groups update notifier --topic trials --max-in-flight 0 --max-rate 30/m"},
	{command: "groups describe notifier --settings"},
	{command: "trace trials 0 1 --group notifier"},
	{command: "groups running texters --topic texts", volatile: []int{3, 4}, seed: seedRunningJob},
	{command: "cancel texts --partition 0 --sequence 1", code: 4},
	{command: "dlq show cleaners 1"},
	{command: "groups delete notifier --topic trials --yes"},
	{command: "topics delete trials --yes"},
	{command: "cluster finalize --dry-run", volatile: []int{0}, volatileFields: []string{"feature_level"}},
	{command: "broker accept-clock --dry-run", volatile: []int{1}},
	{command: "import kafka open", code: 2},
	{command: "groups create senders --topic reminders --shared --max-rate 120/h", seed: createReminders},
	{command: "pub reminders kept --id a --dedup 1h --delay 14d", volatile: []int{2}},
	{command: "pub reminders dropped --id b --dedup 1h --delay 14d", volatile: []int{2}},
	{command: "cancel reminders --id b"},
	{command: "groups delayed senders --topic reminders"},
	{command: "groups delayed senders --topic reminders --match a --partition 0 --limit 1"},
	{command: "groups delayed senders", code: 2},
	{command: "latency --duration 0s", code: 2},
	{command: "latency --target 11s", code: 2},
	{command: "bench --messages 10 --partitions 2", volatile: []int{2, 3, 4}},
	{
		command:  "bench --kafka KAFKA --messages 10 --partitions 1 --replication-factor 1 --kafka-config flush.messages=1",
		volatile: []int{2, 3, 4},
	},
	{command: "bench --kafka KAFKA --rate 100 --duration 100ms --consume", volatile: []int{2, 3, 4, 6, 7, 8, 9}},
	{
		command:  "backup TEMP/backup",
		volatile: []int{0, 4, 5}, volatileFields: []string{"cluster_id", "bytes", "copied_bytes"},
	},
	{
		command:  "restore TEMP/backup --data-dir TEMP/restored --shards 2 --dry-run",
		volatile: []int{2, 3, 4}, volatileFields: []string{"partitions", "bytes", "free_bytes"},
	},
	{command: "apply testdata/topics.json --check"},
	{command: "apply testdata/topics.json"},
	{command: "apply testdata/topics.json"},
	{command: "groups describe readers --settings"},
	{command: "apply testdata/missing", code: 2},
	{command: "cluster await-stop"},
	{
		command:  "backup verify TEMP/backup --manifest-only",
		volatile: []int{0, 4, 5}, volatileFields: []string{"cluster_id", "bytes", "copied_bytes"},
	},
	{
		command:  "restore TEMP/backup --data-dir TEMP/restored --above-epoch 5000 --dry-run",
		volatile: []int{2, 3, 4}, volatileFields: []string{"partitions", "bytes", "free_bytes"},
	},
}}

// createTrials is no step of its own, because the topic's id depends on when compaction's hidden topic was created.
func createTrials(d *deployment) { d.wantAPI(`PUT /topics/trials {"partitions":4}`) }

func createReminders(d *deployment) { d.wantAPI(`PUT /topics/reminders {"partitions":1}`) }

// scriptAfterStop runs once the broker has stopped.
var scriptAfterStop = []step{
	{command: "topics list --timeout 100ms", code: 3},
	{command: "pub keyed x --timeout 100ms", code: 3},
}

var (
	timestamp  = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)`)
	producerID = regexp.MustCompile(`(producer_id\W+)\d+`)
)

func volatileField(name string) bool {
	return slices.Contains([]string{
		"version", "commit", "go", "uptime_s", "connections", "io_reason", "seconds", "messages_per_s", "mb_per_s",
		"member", "handle", "disk_bytes", "token", "verifier", "p50_ms", "p99_ms", "p999_ms", "max_ms",
		"detail", "remedy", // their wording may change
	}, name)
}

func TestCLI_OutputAndExitCodesMatchInEveryPairing(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for _, format := range []string{"text", "json"} {
			t.Run(format, func(t *testing.T) {
				t.Parallel()
				released := runScript(t, release, release, release, format)
				for _, pair := range [][2]*version{{current, current}, {release, current}, {current, release}} {
					t.Run(pair[0].name+" CLI with "+pair[1].name+" broker", func(t *testing.T) {
						t.Parallel()
						next := runScript(t, release, pair[0], pair[1], format)
						release.compareInterface(t, released, next, len(upTo(release, scripts)))
					})
				}
			})
		}
	})
}

func TestCLI_SaysThatAReleasedBrokerCannotPreviewAChange(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		d.cli(current, "topics create orders --partitions 1")
		d.cli(current, "groups create billing --topic orders --ordered")
		r := d.cli(current, "groups update billing --topic orders --ordered=false")
		if r.code != 0 || !strings.Contains(r.stderr, "cannot preview the change") {
			t.Errorf("got %+v, want the change with a note", r)
		}
	})
}

func runScript(t *testing.T, release, cli, broker *version, format string) surface {
	s, d := surface{}, release.deploy(t, standalone, broker)
	seedDeadLetters(d)
	seedKafkaGroup(d)
	seedRetries(d)
	steps, temp := upTo(release, scripts), t.TempDir()
	placeholders := strings.NewReplacer("TEMP", temp, "KAFKA", d.Broker().KafkaAddr)
	for i, st := range slices.Concat(steps, scriptAfterStop) {
		if i == len(steps) {
			d.stopAll()
		}
		if st.seed != nil {
			st.seed(d)
		}
		if format == "json" && !strings.Contains(st.command, "--format") {
			st.command = "--json " + st.command
		}
		name := "step " + strconv.Itoa(i) + " " + strconv.Quote(st.command)
		command := placeholders.Replace(st.command)
		r := d.cli(cli, command)
		if cli.level < broker.level && strings.Contains(st.command, "restore TEMP") { // the backup has the broker's level
			if r.code != 1 || !strings.Contains(r.stderr, "upgrade mortarmq") {
				t.Errorf("%s: got %+v, want a refusal of the backup's feature level", name, r)
			}
			r = d.cli(broker, command)
		}
		if r.code != st.code {
			release.reportBreak(t, fmt.Sprintf("%s: exit code %d, want %d\n%s", name, r.code, st.code, r.stderr))
		}
		s.addOutput(name, strings.ReplaceAll(r.stdout, temp, "TEMP"), st.volatile, st.volatileFields...)
	}
	return s
}

// addOutput records piped output. JSON may gain fields; text must stay the same, because scripts count its lines and columns.
func (s surface) addOutput(name, output string, volatileColumns []int, volatileFields ...string) {
	output = producerID.ReplaceAllString(timestamp.ReplaceAllString(output, "TIME"), "${1}0")
	if strings.HasPrefix(output, "{") || strings.HasPrefix(output, "[") {
		s.addJSON(name, output, func(field string) bool {
			return volatileField(field) || slices.Contains(volatileFields, field)
		})
		return
	}
	lines := strings.Split(output, "\n")
	for i, line := range lines {
		cells := strings.Split(line, "\t")
		for column, cell := range cells {
			if cell != "" && slices.Contains(volatileColumns, column) {
				cells[column] = "TEXT"
				if _, err := strconv.ParseFloat(cell, 64); err == nil {
					cells[column] = "NUMBER"
				}
			}
		}
		lines[i] = strings.Join(cells, "\t")
	}
	s[name] = strings.Join(lines, "\n")
}

// seedDeadLetters creates topic jobs and group workers, which has two dead letters, an acknowledged message and a connected member.
func seedDeadLetters(d *deployment) {
	t := d.t
	d.cli(d.release, "topics create jobs --partitions 1 --retention 7d --retention-bytes 1073741824").output(t)
	d.cli(d.release, "pub jobs a b c --key k").output(t)
	k, err := d.dial().NewConsumer(bounded(t), "jobs", "workers", client.ConsumerOptions{})
	check(t, err)
	for i := range uint64(2) {
		check(t, site.Receive(t, k).Nack(protocol.NackReject))
		d.awaitGroup("jobs", "workers", 0, i+1)
	}
	check(t, site.Receive(t, k).AckSync(bounded(t)))
}

func TestCLI_DumpPrintsReleasedDataAsTheReleaseDoes(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		seedDeadLetters(d)
		d.stopAll()
		dump := func(v *version) surface {
			s := surface{}
			for _, flag := range []string{"--max-value=-1", "--json", "--check"} {
				out := execute(t, nil, "", v.mortarmq, "dump", flag, d.Broker().DataDir).output(t)
				for i, line := range strings.Split(out, "\n") {
					s.addOutput("dump "+flag+", line "+strconv.Itoa(i+1), line, nil)
				}
			}
			return s
		}
		compare(t, dump(release), dump(current), 200)

		check(t, os.WriteFile(filepath.Join(d.Broker().DataDir, "topics/1/0/checkpoint.mqc"), []byte("corrupt"), 0o600))
		for _, v := range []*version{release, current} {
			if r := execute(t, nil, "", v.mortarmq, "dump", "--check", d.Broker().DataDir); r.code != 1 {
				t.Errorf("%s dump of a corrupt file: exit code %d, want 1", v.name, r.code)
			}
		}
	})
}
