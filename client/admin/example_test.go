package admin_test

import (
	"context"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
)

// Create a topic and a work queue, and list them.
func Example() {
	ctx := context.Background()
	c, stop := connect(ctx) // client.Dial in your program
	defer stop()
	adm := admin.New(c)

	if _, err := adm.CreateTopic(ctx, "jobs", 4, admin.TopicSettings{Retention: new(7 * 24 * time.Hour)}); err != nil {
		log.Panic(err)
	}
	_, err := adm.CreateGroup(ctx, "jobs", "workers", client.StartEarliest, admin.GroupSettings{
		Shared:      new(true),
		MaxAttempts: new(10),
		RetryDelays: []time.Duration{time.Second, time.Minute},
	})
	if err != nil {
		log.Panic(err)
	}

	topics, err := adm.Topics(ctx)
	if err != nil {
		log.Panic(err)
	}
	for _, t := range topics {
		fmt.Println(t.Name, "has", t.Partitions, "partitions and", t.Messages, "messages")
	}
	groups, err := adm.Groups(ctx, "jobs")
	if err != nil {
		log.Panic(err)
	}
	for _, g := range groups {
		fmt.Println(g.Name, "has", g.Members, "members and a lag of", g.Lag)
	}
	// Output:
	// jobs has 4 partitions and 0 messages
	// workers has 0 members and a lag of 0
}

// Turn the index on, restore the default retention, and keep the durability.
func ExampleClient_UpdateTopic() {
	ctx := context.Background()
	c, stop := connect(ctx) // client.Dial in your program
	defer stop()
	adm := admin.New(c)
	settings := admin.TopicSettings{Durability: client.DurabilityLocal, Retention: new(time.Hour)}
	if _, err := adm.CreateTopic(ctx, "clicks", 1, settings); err != nil {
		log.Panic(err)
	}

	if err := adm.UpdateTopic(ctx, "clicks", admin.TopicSettings{Index: new(true)}, admin.TopicRetention); err != nil {
		log.Panic(err)
	}

	settings, err := adm.TopicSettings(ctx, "clicks")
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(*settings.Index, settings.Retention, settings.Durability)
	// Output: true <nil> local
}

// Find out why messages failed.
func ExampleClient_DeadLetters() {
	ctx := context.Background()
	c, stop := connectWithDeadLetters(ctx) // client.Dial in your program
	defer stop()

	for letter, err := range admin.New(c).DeadLetters(ctx, "billing", admin.Filter{NotRedriven: true}) {
		if err != nil {
			log.Panic(err)
		}
		fmt.Printf("%s was %s: %s\n", letter.Key, letter.Reason, letter.Error)
	}
	// Output:
	// order-1 was rejected: card declined
	// order-2 was rejected: database timeout
}

// After an outage, give the messages that it caused to fail back to the one group that needs them.
func ExampleClient_Redrive() {
	ctx := context.Background()
	c, stop := connectWithDeadLetters(ctx) // client.Dial in your program
	defer stop()

	result, err := admin.New(c).Redrive(ctx, "billing", admin.RedriveOptions{
		Filter: admin.Filter{
			Since: time.Now().Add(-time.Hour),
			Match: func(letter admin.DeadLetter) bool { return strings.Contains(letter.Error, "database") },
		},
	})
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(result.Redriven, "redriven,", result.Left, "left")
	// Output: 1 redriven, 1 left
}
