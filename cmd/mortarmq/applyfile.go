package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/spelling"
	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/protocol"
)

// declaredTopic is a topic in the file of apply.
type declaredTopic struct {
	name       string
	partitions uint16 // 0 if the file does not say
	settings   namedSettings
	kafka      kafkaConfigEdits
	groups     []declaredGroup
}

// declaredGroup is a consumer group in the file of apply.
type declaredGroup struct {
	name     string
	start    protocol.StartPolicy
	settings namedSettings
}

// jsonObject is an object whose values are still to be parsed.
type jsonObject map[string]json.RawMessage

// parseObject takes valid JSON, or nil for a key that is absent. It refuses a key that appears twice.
func parseObject(text json.RawMessage) (jsonObject, error) {
	if text == nil || string(text) == "null" {
		return nil, nil
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	if first, _ := decoder.Token(); first != json.Delim('{') {
		return nil, errors.New("must be an object")
	}
	object := jsonObject{}
	for decoder.More() {
		token, err := decoder.Token()
		if err != nil {
			return nil, err
		}
		key := token.(string) // valid JSON has nothing else here
		if object[key] != nil {
			return nil, fmt.Errorf("has the key %q twice: keep one", key)
		}
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return nil, err
		}
		object[key] = value
	}
	return object, nil
}

func (o jsonObject) keys() []string { return slices.Sorted(maps.Keys(o)) }

// readDeclarations returns the topics of a file, by name. An error begins with the path of the key that is at fault.
func readDeclarations(inv *invocation.Invocation, path string) ([]declaredTopic, error) {
	text, err := textio.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok {
		line := 1 + bytes.Count(text[:max(syntax.Offset-1, 0)], []byte("\n"))
		return nil, fmt.Errorf("%s is not a JSON object: line %d: %w", path, line, syntax)
	}
	file, err := parseObject(text)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	for _, key := range file.keys() {
		if key != "topics" {
			return nil, fmt.Errorf("%s: unknown key %q: the file has only \"topics\"", path, key)
		}
	}
	byName, err := parseObject(file["topics"])
	if err != nil {
		return nil, fmt.Errorf("topics: %w", err)
	}
	var topics []declaredTopic
	for _, name := range byName.keys() {
		topic, err := parseTopic(inv, name, byName[name])
		if err != nil {
			return nil, err
		}
		topics = append(topics, topic)
	}
	return topics, nil
}

func parseTopic(inv *invocation.Invocation, name string, text json.RawMessage) (declaredTopic, error) {
	topic := declaredTopic{name: name}
	groups, err := topic.parse(text)
	if err != nil {
		return topic, fmt.Errorf("topics.%s: %w", name, err)
	}
	for _, groupName := range groups.keys() {
		group := declaredGroup{name: groupName}
		if err := group.parse(inv, groups[groupName]); err != nil {
			return topic, fmt.Errorf("topics.%s.groups.%s: %w", name, groupName, err)
		}
		topic.groups = append(topic.groups, group)
	}
	return topic, nil
}

// parse reads the topic's own keys, and returns its groups.
func (t *declaredTopic) parse(text json.RawMessage) (groups jsonObject, err error) {
	if err := protocol.ValidateDelete([]byte(t.name)); err != nil {
		return nil, err
	}
	object, err := parseObject(text)
	if err != nil {
		return nil, err
	}
	groups, err = parseObject(object["groups"])
	if err != nil {
		return nil, fmt.Errorf("groups %w", err)
	}
	delete(object, "groups")
	var flags topicSettingsFlags
	c := &cobra.Command{}
	flags.addForCreate(c)
	c.Flags().Uint16Var(&t.partitions, "partitions", 0, "")
	if err := expandKafkaConfigs(object); err != nil {
		return nil, err
	}
	if err := setFlags(c, object); err != nil {
		return nil, err
	}
	t.kafka = flags.kafka
	t.settings, err = flags.named(c.Flags(), t.name)
	return groups, err
}

const kafkaConfigKey = "kafka-config"

// expandKafkaConfigs rewrites a topic's kafka-config as values of the flag, if it is an object. There, null restores a
// default.
func expandKafkaConfigs(topic jsonObject) error {
	if !bytes.HasPrefix(topic[kafkaConfigKey], []byte("{")) {
		return nil
	}
	configs, err := parseObject(topic[kafkaConfigKey])
	if err != nil {
		return fmt.Errorf("%s %w", kafkaConfigKey, err)
	}
	edits := []string{}
	for _, name := range configs.keys() {
		if string(configs[name]) == "null" {
			edits = append(edits, name)
			continue
		}
		value, err := scalarText(name, configs[name])
		if err != nil {
			return fmt.Errorf("%s: %w", kafkaConfigKey, err)
		}
		edits = append(edits, name+"="+value)
	}
	topic[kafkaConfigKey], err = json.Marshal(edits)
	return err
}

func (g *declaredGroup) parse(inv *invocation.Invocation, text json.RawMessage) error {
	if err := protocol.ValidateGroup([]byte(g.name)); err != nil {
		return err
	}
	object, err := parseObject(text)
	if err != nil {
		return err
	}
	var flags groupSettingsFlags
	c := &cobra.Command{}
	f := c.Flags()
	flags.add(inv, f)
	from := f.String("from", "earliest", "")
	if err := setFlags(c, object); err != nil {
		return err
	}
	g.start, err = parseGroupStart(*from)
	if err != nil {
		return err
	}
	g.settings, err = flags.named(f)
	return err
}

var leadingZero = regexp.MustCompile(`^0\d+$`)

// setFlags gives each flag of c the value of its key. A list repeats the flag.
func setFlags(c *cobra.Command, object jsonObject) error {
	f := c.Flags()
	var names []string
	f.VisitAll(func(flag *pflag.Flag) { names = append(names, flag.Name) })
	for _, key := range object.keys() {
		if !slices.Contains(names, key) {
			if meant := spelling.Suggest(key, names); meant != "" {
				return fmt.Errorf("unknown key %q: did you mean %q?", key, meant)
			}
			return fmt.Errorf("unknown key %q: use %s", key, strings.Join(names, ", "))
		}
		values, err := flagValues(f.Lookup(key), object[key])
		if err != nil {
			return err
		}
		if len(values) == 0 && key != kafkaConfigKey {
			return fmt.Errorf("%s is an empty list: give a value, or leave it out", key)
		}
		for _, value := range values {
			text, err := scalarText(key, value)
			if err != nil {
				return err
			}
			if leadingZero.MatchString(text) && key != "tags" {
				return fmt.Errorf("%s is %q: leave out the leading 0, which can mean an octal number", key, text)
			}
			if text == "" {
				return fmt.Errorf("%s is empty: give a value, or leave it out", key)
			}
			if err := f.Set(key, text); err != nil {
				return cli.FlagError(c, err)
			}
		}
	}
	return nil
}

// flagValues returns the elements of a list, or else the value itself.
func flagValues(flag *pflag.Flag, value json.RawMessage) (values []json.RawMessage, err error) {
	if value[0] != '[' {
		return []json.RawMessage{value}, nil
	}
	if err := json.Unmarshal(value, &values); err != nil {
		return nil, err
	}
	if flag.Name == "retry" {
		return nil, errors.New(`retry takes one value, not a list: write several delays as "1s,10s"`)
	}
	if _, repeatable := flag.Value.(pflag.SliceValue); !repeatable {
		return nil, fmt.Errorf("%s takes one value, not a list", flag.Name)
	}
	return values, nil
}

// scalarText returns the contents of a string, or the text of a number or a boolean.
func scalarText(key string, value json.RawMessage) (string, error) {
	text := string(value)
	if value[0] == '{' || value[0] == '[' || text == "null" {
		return "", fmt.Errorf("%s is %s: use a string, a number, true or false", key, text)
	}
	_ = json.Unmarshal(value, &text) // it fails for all but a string
	return text, nil
}
