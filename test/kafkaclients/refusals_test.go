package clients

import (
	"regexp"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// How the clients spell the errors 29 and 53.
var (
	topicDenied       = regexp.MustCompile(`(?i)topic.?authorization.?(failed|exception)|to access this topic`)
	transactionDenied = regexp.MustCompile(`(?i)transactional.?id.?authorization.?(failed|exception)`)
)

// awaitError waits until a client has reported an error to its program. Most drivers retry without limit, so an error
// that a client takes as temporary is never reported.
func (c *cell) awaitError(p *process, want *regexp.Regexp) {
	c.Helper()
	c.await(p, "it reported "+want.String(), func() bool {
		if p.count(driver.Read) > 0 || len(p.acknowledged()) > 0 {
			c.Fatalf("%s was served", p.name)
		}
		return p.hasReported(want)
	})
	p.kill()
}

func (p *process) hasReported(want *regexp.Regexp) bool {
	return slices.ContainsFunc(slices.Concat(p.all(driver.Answer), p.all(driver.Failed)),
		func(e driver.Event) bool { return want.MatchString(e.Error) })
}

// denied tries an action on a topic whose prefix gives the client no right, or only the other one.
func denied(action, prefix string) func(*cell) {
	return func(c *cell) {
		topic := prefix + "." + c.topic
		c.create(topic, 1)
		c.publish(topic, 0, plain(0))
		p := c.start(prefix, driver.Job{Action: action, Topic: topic}, plain(1))
		if action == driver.Produce {
			p.send(plain(1))
			p.input.Close()
		}
		c.awaitError(p, topicDenied)
		if log := c.log(topic, 0); len(log) != 1 {
			c.Errorf("%s has %d records, want 1", topic, len(log))
		}
	}
}

// deniedTransaction may write to its topic, but has no right to the transactional id of the same name.
func deniedTransaction(c *cell) {
	topic := "write-only." + c.topic
	c.create(topic, 1)
	p := c.start("producer", driver.Job{Action: driver.Transact, Topic: topic, Idempotent: true}, plain(0))
	p.send(plain(0))
	p.input.Close()
	c.awaitError(p, transactionDenied)
}

// revoked revokes a producer and a consumer at work. Clients hide the reason, so a broker's log must have it.
func revoked(c *cell) {
	c.create(c.topic, 1)
	producer, consumer := c.start("producer", driver.Job{Action: driver.Produce}, plain(0)), c.consumer()
	c.produceUntil(producer, "a record was read",
		func() bool { return consumer.count(driver.Read) > 0 || consumer.ended() })
	c.await(consumer, "it read a record", func() bool { return consumer.count(driver.Read) > 0 })

	for _, p := range []*process{producer, consumer} {
		_, err := admin.New(c.native).Revocations().Add(c.ctx, admin.Revocation{Identity: identityOf(p.name)},
			admin.RevokeOptions{})
		c.must(err)
	}

	secret := c.publish(c.topic, 0, plain(-1))
	rounds := 0
	unrefused := []*process{producer, consumer}
	c.produceUntil(producer, "the brokers logged their refusals", func() bool {
		rounds++
		if rounds%25 != 0 { // kcat needs that many records to send any
			return false
		}
		unrefused = slices.DeleteFunc(unrefused, c.refusalIsLogged)
		return len(unrefused) == 0 || consumer.hasRead(0, secret)
	})

	if log := c.check(0, producer, consumer); int64(len(log)) != secret+1 {
		c.Errorf("the revoked producer wrote %v", log[secret+1:])
	}
	if consumer.hasRead(0, secret) {
		c.Error("the revoked consumer read a later record")
	}
}

// refusalIsLogged reports whether a broker has refused a new connection, or any of a client that then gave up.
func (c *cell) refusalIsLogged(p *process) bool {
	for _, n := range c.cluster.Processes() {
		for line := range strings.Lines(n.Log()) {
			if strings.Contains(line, identityOf(p.name)) && strings.Contains(line, "is revoked") &&
				(strings.Contains(line, "handshake refused") || p.ended()) {
				return true
			}
		}
	}
	return false
}
