package kafkahome

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// Conn sends KAFKA_LINK requests to the leader of one replica group. It is a *client.Client outside tests.
type Conn interface {
	KafkaLink(ctx context.Context, m protocol.KafkaLink) ([]byte, error)
	Close() error
}

// Call sends a request whose body and result are JSON.
func Call[Result any](ctx context.Context, c Conn, kind protocol.KafkaLinkKind, request any) (Result, error) {
	var result Result
	body, err := json.Marshal(request)
	if err == nil {
		body, err = c.KafkaLink(ctx, protocol.KafkaLink{Kind: kind, Body: body})
	}
	if err == nil {
		err = json.Unmarshal(body, &result)
	}
	return result, err
}

// Serve is the other end of Call.
func Serve[Request, Result any](body []byte, serve func(Request) (Result, error)) ([]byte, error) {
	var request Request
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, fmt.Errorf("the body of the request is not valid: %w: %w", err, protocol.CodeInvalidRoute)
	}
	result, err := serve(request)
	if err != nil {
		return nil, err
	}
	return json.Marshal(result)
}

// None is the body or the result of a request that has none.
type None struct{}

// StatusRequest is the body of protocol.KafkaLinkStatus.
type StatusRequest struct {
	PlainTopics bool `json:"plain_topics,omitempty"`
	// Adoption is the body of a protocol.KafkaLinkAdopt to check. The request fails if that would.
	Adoption []byte `json:"adoption,omitempty"`
	// Join asks whether the nodes are ready to join a Kafka cluster.
	Join bool `json:"join,omitempty"`
}

// MaxPlainTopics is how many plain topics a Status names.
const MaxPlainTopics = 5

// Status is a replica group's part in a Kafka cluster, as its leader sees it.
type Status struct {
	// Cluster and Self are those of its State.
	Cluster Cluster `json:"cluster,omitzero"`
	Self    string  `json:"self,omitempty"`

	FeatureLevel uint16 `json:"feature_level"`
	// Listeners describes what a Kafka client must know to connect. It should be equal in all members.
	Listeners string `json:"listeners"`
	Access
	// Silent names the other members that it does not hear from.
	Silent []string `json:"silent,omitempty"`
	// PlainTopics has the first few that Kafka clients could use, if the request asks for them.
	PlainTopics []string `json:"plain_topics,omitempty"`
	// Adoption and Join are set if the request asks for them.
	Adoption *TopicUsers `json:"adoption,omitempty"`
	Join     *JoinCheck  `json:"join,omitempty"`
}

// TopicUsers names the clients that the adoption of a topic would affect.
type TopicUsers struct {
	// TransactionalIDs have written to the topic, and have not expired.
	TransactionalIDs Names `json:"transactional_ids,omitzero"`
	// Groups are the Kafka groups with offsets or subscriptions on it.
	Groups Names `json:"groups,omitzero"`
	// Connections are those of native clients that have used it as a plain topic.
	Connections Names `json:"connections,omitzero"`
}

// maxNames is how many entries of a list Names keeps.
const maxNames = 20

// Names is the beginning of a list that may be long.
type Names struct {
	First []string `json:"first"`
	Total int      `json:"total"`
}

// NamesOf abridges a list.
func NamesOf(all []string) Names { return Names{all[:min(len(all), maxNames)], len(all)} }

// String quotes the names, which clients have chosen.
func (n Names) String() string {
	quoted := make([]string, len(n.First))
	for i, name := range n.First {
		quoted[i] = strconv.Quote(name)
	}
	text := strings.Join(quoted, ", ")
	if more := n.Total - len(n.First); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// JoinCheck says whether a replica group's nodes are ready to join a Kafka cluster.
type JoinCheck struct {
	// Problem is what the join would wait for, or empty.
	Problem string `json:"problem,omitempty"`
}

// Access lets the controller compare the credentials of replica groups without learning them.
type Access struct {
	// Required says that clients must log in, so that the link needs a token.
	Required bool `json:"login_required,omitempty"`
	// Tokens has a fingerprint of each token in home_token_file. The first is sent, and all are accepted.
	Tokens []string `json:"tokens,omitempty"`
	// Logins is a fingerprint of the users and their grants. It is keyed by the first token.
	Logins string `json:"logins,omitempty"`
}

// Rewind is the body of protocol.KafkaLinkRewind.
type Rewind struct {
	Group   string  `json:"group"`
	Restore Restore `json:"restore"`
	// Extension, in place of the other fields, puts the groups at the start of new partitions.
	Extension *Extension `json:"extension,omitempty"`
}

// Extension announces that the home is about to get a route with more partitions.
type Extension struct {
	Topic string `json:"topic"`
	Route uint64 `json:"route"`
	// Partitions is the new total.
	Partitions uint16 `json:"partitions"`
}

// Rewound is its result.
type Rewound struct {
	// Offsets counts the committed offsets that were past the end, or those that an Extension has added.
	Offsets int `json:"offsets"`
}
