package httpapi

import (
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// rule is the grant that an operation needs.
type rule struct {
	// text begins the operation's description.
	text string
	// need takes the names in a request's path. It is nil if any grant will do; the handler then checks or filters.
	need func(topic, group string) access.Need
}

func needs(action access.Action, text string) rule {
	return rule{text, func(topic, group string) access.Need {
		return access.Need{Action: action, Topic: topic, Group: group}
	}}
}

const (
	needsAdmin   = "Needs `admin` on the topic."
	needsConsume = "Needs `consume` on the topic."
	needsEither  = "Needs `consume` or `admin` on the topic."
)

var (
	anyGrant       = rule{text: "Needs any grant, and covers what the token may see."}
	measures       = rule{text: "Needs `monitor`, or any grant, on `topic` if that is given."}
	managesCluster = needs(access.ManageCluster, "Needs `admin` on `*`.")
	managesTopic   = needs(access.ManageTopic, needsAdmin)
	managesGroup   = needs(access.ManageGroup, needsAdmin)
	seesTopic      = needs(access.Describe, "Needs any grant on the topic.")
	seesGroup      = needs(access.DescribeGroup, needsEither)
	publishes      = needs(access.Publish, "Needs `publish` on the topic.")
	reads          = needs(access.Read, needsConsume)
	joins          = needs(access.Join, needsConsume)
	readsGroup     = needs(access.ReadGroup, "Needs `consume` on the topic, and either the group in `groups` or `admin`.")
	// cancels lets everyone with a grant on the topic pass. Which one is needed depends on the body; the leader checks it.
	cancels = needs(access.Describe, "Needs `publish` on the topic, or `admin` without `id`.")

	readsLetters = rule{"Needs `consume` on the topic `$dlq.{group}`.", func(_, group string) access.Need {
		return access.Need{Action: access.Read, Topic: letterTopic(group)}
	}}
	// redrives is not all that a redrive needs: the client port also checks each publish to a source topic.
	redrives = rule{"Needs `consume` on the topic `$dlq.{group}`, and `publish` on the messages' topics.",
		func(_, group string) access.Need {
			return access.Need{Action: access.Join, Topic: letterTopic(group), Group: protocol.RedriveGroup}
		}}
)

// addRoutes declares every operation, in the sections of the OpenAPI document.
func (a *API) addRoutes() {
	const (
		topic     = "/topics/{topic}"
		partition = topic + "/partitions/{partition}"
		group     = topic + "/groups/{group}"
		kafka     = kafkaGroupsPath + "{group}"

		idle    = "While the group has members, the status is 409."
		settles = "If a receipt is not valid the status is 409, but the valid ones take effect."
	)

	s := a.newSection("topics", "Topics, their settings and their partitions")
	handle(s, "GET /topics", "list-topics", anyGrant, a.listTopics, "List topics")
	handle(s, "GET "+topic, "get-topic", seesTopic, a.getTopic, "Show a topic with its partitions")
	handle(s, "PUT "+topic, "create-topic", managesTopic, connected(a, createTopic),
		"Create a topic unless it exists", "If it exists with other settings, the status is 409.")
	handle(s, "PATCH "+topic, "update-topic", managesTopic, connected(a, a.updateTopic),
		"Change the named settings of a topic, or preview that", "A shorter retention removes messages permanently.")
	handle(s, "DELETE "+topic, "delete-topic", managesTopic, connected(a, a.deleteTopic),
		"Delete a topic with its messages and groups, or preview that")
	handle(s, "POST "+topic+"/partitions", "add-partitions", managesTopic, connected(a, growTopic),
		"Raise a topic's partition count, which cannot be undone",
		"A key's later messages may then overtake its earlier ones.")
	handle(s, "POST "+topic+"/purge", "purge-topic", managesTopic, connected(a, a.purgeTopic),
		"Remove all messages of a topic, or preview that", "In each partition, it stops at an open Kafka transaction.")
	handle(s, "POST "+partition+"/purge", "purge-partition", managesTopic, connected(a, a.purgePartition),
		"Remove a partition's oldest messages, or preview that", "The body needs either `before` or `\"all\": true`.")

	s = a.newSection("messages", "Publishing, and reading without a consumer group")
	handle(s, "POST "+topic+"/messages", "publish", publishes, a.publish,
		"Publish messages and wait until they are stored", "If one message is invalid, none is stored.",
		"After a status of 503 or 504, some may be stored. Without `dedup_ms`, a repeated request stores them again.")
	handle(s, "POST "+topic+"/messages/raw", "publish-raw", publishes, a.publishRaw,
		"Publish the body as one message and wait until it is stored",
		"The other fields of the message are query parameters.",
		"After a status of 503 or 504, it may be stored. Without `dedup_ms`, a repeated request stores it again.")
	handle(s, "POST "+topic+"/cancel", "cancel", cancels, connected(a, cancelMessage),
		"Keep every consumer group from starting a message", "Cancelling twice succeeds.",
		"The status is 409 if a consumer has the message, or every group has finished it. The message is not erased.")
	handle(s, "GET "+topic+"/messages", "list-messages", reads, connected(a, a.listRecent),
		"List, search or follow the messages of all partitions, newest first",
		"A search is bounded: repeat it with `before` to go further back.")
	handle(s, "GET "+partition+"/messages", "browse", reads, connected(a, browse),
		"Read stored messages without a group", "A page ends early at 4 MiB.")
	handle(s, "GET "+partition+"/messages/{sequence}/trace", "trace", needs(access.Describe, needsEither),
		connected(a, a.trace), "Show a message's state in each group")
	handle(s, "GET "+topic+"/find", "find", reads, connected(a, find),
		"Find messages by key or id", "A search returns after 3 s, with `continue` if it is incomplete.")

	s = a.newSection("groups", "Consumer groups, their settings and their positions")
	handle(s, "GET /groups", "list-groups", anyGrant, a.listGroups, "List consumer groups",
		"It leaves out the groups of MortarMQ's own tools.")
	handle(s, "GET "+group, "get-group", seesGroup, a.getGroup, "Show a group with its settings, members and positions")
	handle(s, "PUT "+group, "create-group", needs(access.CreateGroup, needsEither), connected(a, a.createGroup),
		"Create a group unless it exists", "If it exists with other settings or another `start`, the status is 409.")
	handle(s, "PATCH "+group, "update-group", managesGroup, connected(a, a.updateGroup),
		"Change the named settings of a group, such as paused, or preview that", "Members stay connected.")
	handle(s, "DELETE "+group, "delete-group", managesGroup, connected(a, deleteGroup),
		"Delete a group with its positions, or preview that",
		"Without `force`, the status is 409 while it has members other than those of `receive` requests.")
	handle(s, "POST "+group+"/reset", "reset-group", managesGroup, connected(a, resetGroup),
		"Move a group, or preview the move", "The group's deliveries in flight and its retries are discarded.")
	handle(s, "GET "+group+"/running", "list-running", seesGroup, connected(a, listRunning),
		"List the messages that consumers have")
	handle(s, "GET "+group+"/delayed", "list-delayed", readsGroup, connected(a, listDelayed),
		"List the messages that are not due yet",
		"A page reads a bounded amount, so it may be short or empty although `next` is present.")
	handle(s, "GET "+group+"/retries", "list-retries", seesGroup, connected(a, listRetries),
		"List the messages that wait for a retry")
	handle(s, "POST "+group+"/retry", "retry-now", managesGroup, connected(a, retryNow),
		"Retry one or all waiting messages now", "The messages keep their count of failed attempts.",
		"The status is 409 if the one message that is named is with a consumer, or does not wait for a retry.")
	handle(s, "POST "+group+"/dead-letter", "dead-letter-now", managesGroup, connected(a, deadLetterNow),
		"Dead-letter one or all waiting messages now", "The dead letters have the reason `rejected`, and `by_operator`.",
		"The status is 409 if the one message that is named does not wait for a retry, unless `force` takes it.")

	handle(s, "GET /kafka-groups", "list-kafka-groups", anyGrant, a.listKafkaGroups,
		"List Kafka consumer groups with their lag in each topic")
	handle(s, "GET "+kafka, "get-kafka-group", anyGrant, a.getKafkaGroup, "Show a Kafka group's members and offsets")
	handle(s, "DELETE "+kafka, "delete-kafka-group", rule{text: "Needs `admin` on all its topics."}, a.deleteKafkaGroup,
		"Delete a Kafka group, or preview that", "A share group loses its work queues.", idle)
	handle(s, "DELETE "+topic+kafka, "delete-kafka-offsets", managesGroup, a.deleteKafkaOffsets,
		"Delete a Kafka group's offsets in a topic, or preview that",
		"It fails with 409 while a member subscribes to the topic.",
		"If that is the group's only topic, the group is deleted, and must have no members.")
	handle(s, "POST "+topic+kafka+"/reset", "reset-kafka-group", managesGroup, a.resetKafkaGroup,
		"Move a Kafka group in a topic, or preview the move", "Reset a share group as a work queue instead.", idle)

	s = a.newSection("consuming", "Receiving messages as a member of a consumer group")
	handle(s, "POST "+group+"/receive", "receive", joins, a.receive, "Receive messages as a member of a group",
		"Without receipts in `ack`, it creates the group if necessary. It returns as soon as a message is ready.",
		"The optional body acknowledges earlier messages, which saves a request for each job.",
		"All requests with one token share one member, which holds up to 100 messages.")
	handle(s, "POST "+group+"/ack", "acknowledge", joins, a.ack, "Acknowledge received messages", settles)
	handle(s, "POST "+group+"/nack", "fail", joins, a.nack, "Have received messages retried or dead-lettered", settles)
	handle(s, "POST "+group+"/extend", "extend", joins, a.extend, "Extend the leases of received messages", settles)

	s = a.newSection("dead-letters", "Messages that a consumer group rejected or failed too often")
	handle(s, "GET /dead-letters/{group}", "list-dead-letters", readsLetters, connected(a, a.listLetters),
		"List a group's dead letters")
	handle(s, "POST /dead-letters/{group}/redrive", "redrive", redrives, a.redrive,
		"Republish dead letters, or preview that",
		"Only this group gets the messages, but all groups get that of an undecided transaction.",
		"A redrive runs for up to 2 minutes; repeat it to continue.")

	s = a.newSection("cluster", "Health, history and connections")
	handle(s, "GET /cluster", "get-cluster", anyGrant, a.getCluster,
		"Show health, replication and totals", "`time` says how old the totals are.")
	handle(s, "GET /history", "get-history", anyGrant, a.getHistory,
		"Show the rates and due messages of the last 15 minutes", "Each node keeps its own samples, in memory.")
	handle(s, "GET "+latencyPath, "get-latency", measures, a.latency.watch,
		"Measure latency on all nodes, and name its cause",
		"The response comes after `duration_ms`. Every node asks all others, so `node` has no effect.")
	handle(s, "GET "+latencyCountersPath, "get-latency-counters", measures, a.latency.getCounters,
		"Show this node's latency counters", "`/latency` compares two of these.")
	handle(s, "GET /connections", "list-connections", managesCluster, a.listConnections,
		"List this node's client connections")
	handle(s, "GET /memory", "get-memory", managesCluster, a.getMemory, "Show this node's memory limit and budgets")
	handle(s, "POST /clock/accept", "accept-clock", managesCluster, a.acceptClock,
		"Make a standalone broker use its host's clock at once, or preview that", "A node with peers responds with 409.")
}
