// This program uses the generated client as an application would. Its arguments are the URL of a broker and the files
// with certificate, key and roots. It panics if an answer is wrong.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"strings"
	"time"
)

var ctx = context.Background()

func main() {
	config := &tls.Config{RootCAs: x509.NewCertPool(),
		Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(os.Args[2], os.Args[3]))}}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Args[4])))
	https := &http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: time.Minute}
	c := must(NewClientWithResponses(os.Args[1], WithHTTPClient(https)))
	useTopics(c)
	useGroups(c)
	useRecords(c)
	useCluster(c)
}

func useTopics(c *ClientWithResponses) {
	settings := TopicSettings{Partitions: new(int64(2)), MaxAge: new("1d"), MaxBytes: new(Size)}
	want(settings.MaxBytes.FromSizeText("10GiB"), nil)
	ok(c.CreateTopicWithResponse(ctx, "orders", nil, settings))
	topic := ok(c.GetTopicWithResponse(ctx, "orders")).JSON200
	want(topic.MaxAge, "24h0m0s")
	want(topic.MaxBytes, 10<<30)
	want(ok(c.CreateTopicWithResponse(ctx, "orders", nil, convert[TopicSettings](topic))).JSON200, topic)

	problem := must(c.CreateTopicWithResponse(ctx, "orders", nil, TopicSettings{})).ApplicationproblemJSONDefault
	want(problem.Code, ErrorCodeExists)
	want(*problem.Outcome, ProblemOutcomeRejected)
	ok(c.CreateTopicWithResponse(ctx, "orders", &CreateTopicParams{IfNotExists: new(true)}, TopicSettings{}))

	ok(c.CreateTopicWithResponse(ctx, "payments", nil, TopicSettings{}))
	first := ok(c.ListTopicsWithResponse(ctx, &ListTopicsParams{Limit: new(int64(1))})).JSON200
	want(*first.Items, []Topic{*topic})
	want((*ok(c.ListTopicsWithResponse(ctx, &ListTopicsParams{Page: first.Next})).JSON200.Items)[0].Name, "payments")
}

func useGroups(c *ClientWithResponses) {
	filters := []Header{{Name: "kind", ValueBase64: &[]byte{0xff}}}
	ok(c.CreateGroupWithResponse(ctx, "audit", NewGroup{Topics: []string{"orders"}, Backoff: &[]Duration{"2s"},
		Order: new(GroupOrder("key")), FilterHeaders: &filters}))
	group := ok(c.GetGroupWithResponse(ctx, "audit")).JSON200
	want(*group.FilterHeaders, filters)
	ok(c.CreateGroupWithResponse(ctx, "audit", convert[NewGroup](group)))

	group = ok(c.AlterGroupWithResponse(ctx, "audit", nil, GroupChange{MaxDeliver: new(int64(3))})).JSON200
	want(*group.MaxDeliver, 3)
	want(*group.Backoff, []Duration{"2s"}) // a change leaves the other settings alone
}

func useRecords(c *ClientWithResponses) {
	ok(c.CreateGroupWithResponse(ctx, "billing", NewGroup{Topics: []string{"orders"}}))
	headers := &PublishRecordsParams{WaxwingPartition: new(int64(1)), WaxwingEventTime: new("2026-01-02T03:04:05Z")}
	ack := ok(c.PublishRecordsWithBodyWithResponse(ctx, "orders", headers, "text/plain", strings.NewReader("1 book")))
	want(ack.JSON200.Partition, 1)

	var line ReadLine
	lines := must(c.ReadRecords(ctx, "orders", &ReadRecordsParams{Limit: new(int64(1))})).Body
	defer lines.Close()
	want(json.NewDecoder(lines).Decode(&line), nil)
	want(must(line.AsRecord()).Time, ack.JSON200.Time)

	record := (*ok(c.TakeRecordsWithResponse(ctx, "billing", &TakeRecordsParams{Wait: new("30s")})).JSON200.Records)[0]
	want(*record.Body, "1 book")
	want(must(record.EventTime.AsTime()).Year(), 2026)
	leases := Settlements{Leases: []Settlement{{Lease: record.Lease, Action: SettlementActionAck}}}
	want(*ok(c.SettleLeasesWithResponse(ctx, "billing", leases)).JSON200.Results,
		[]SettleResult{{Outcome: SettleResultOutcomeDone}})

	later := ok(c.ScheduleRecordWithResponse(ctx, "orders", &ScheduleRecordParams{Due: "1h"}, NewRecord{Body: new("x")}))
	ok(c.CancelScheduledWithResponse(ctx, later.JSON200.Id))
}

func useCluster(c *ClientWithResponses) {
	cluster := ok(c.GetClusterWithResponse(ctx)).JSON200
	member := (*cluster.Members)[0]
	want(member.Id, cluster.Leader)
	want(member.Role, MemberRole("leader"))
	want(*member.Applied > 0, true)
}

// convert copies the fields of an answer into the body of a request.
func convert[T any](answer any) (body T) {
	want(json.Unmarshal(must(json.Marshal(answer)), &body), nil)
	return body
}

func must[T any](v T, err error) T {
	want(err, nil)
	return v
}

func ok[R interface{ StatusCode() int }](answer R, err error) R {
	if must(answer, err).StatusCode() != http.StatusOK {
		panic(fmt.Sprintf("status %d: %s", answer.StatusCode(), reflect.ValueOf(answer).Elem().FieldByName("Body")))
	}
	return answer
}

func want[T any](got, wanted T) {
	if !reflect.DeepEqual(got, wanted) {
		panic(fmt.Sprintf("got %+v, want %+v", got, wanted))
	}
}
