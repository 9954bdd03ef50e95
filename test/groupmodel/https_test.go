package groupmodel

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

// httpsGroup calls the API of one group on one node.
type httpsGroup struct {
	client *http.Client
	url    string
}

// httpsProcess returns the program of a member that uses HTTPS. Each start tries the next node.
func (m *member) httpsProcess() func(context.Context) error {
	s := m.scenario
	config := s.cluster.PKI.ClientConfig(s.cluster.PKI.Client("member/" + m.name))
	node := m.node

	return func(ctx context.Context) error {
		transport := &http.Transport{DialContext: m.dial, TLSClientConfig: config, MaxConnsPerHost: 4,
			MaxIdleConnsPerHost: 4}
		defer transport.CloseIdleConnections()
		api := httpsGroup{&http.Client{Transport: transport},
			fmt.Sprintf("https://%s.client:7422/v1/groups/%s/", s.nodeID(node), m.group.name)}
		node++

		for {
			leases, err := m.take(ctx, api)
			if err == nil {
				err = m.workThrough(s.t.Context(), leases)
			}
			if err != nil {
				return err
			}
		}
	}
}

func (m *member) take(ctx context.Context, api httpsGroup) (leases []lease, err error) {
	var answer struct {
		Records []struct {
			Lease, Body string
			Partition   uint32
			Offset      int64
			Attempt     uint64
		}
	}
	err = api.post(ctx, fmt.Sprintf("take?max=%d&wait=1m", m.width), nil, &answer)
	if err != nil {
		return nil, err
	}

	for _, r := range answer.Records {
		leases = append(leases, lease{
			run:     m.receive([]byte(r.Body), place{r.Partition, r.Offset}, r.Attempt),
			abandon: api.keepAlive(r.Lease, m.group.ackWait/3),
			settle:  func(ctx context.Context, b behaviour) error { return api.settle(ctx, r.Lease, httpsAction(b)) },
		})
	}
	return leases, nil
}

func httpsAction(b behaviour) string {
	switch b {
	case fails:
		return "nack"
	case rejects:
		return "reject"
	case postpones:
		return "postpone"
	case releases:
		return "release"
	}
	return "ack"
}

func (h httpsGroup) keepAlive(lease string, interval time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for pause(ctx, interval) {
			_ = h.settle(ctx, lease, "extend") // The model notices a lost lease by the next delivery.
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func (h httpsGroup) settle(ctx context.Context, lease, action string) error {
	var answer struct{ Results []struct{ Outcome string } }
	delay := ""
	if action == "postpone" {
		delay = postponeDelay.String()
	}

	body := fmt.Appendf(nil, `{"leases": [{"lease": %q, "action": %q, "delay": %q}]}`, lease, action, delay)
	err := h.post(ctx, "settle", body, &answer)
	if err == nil && answer.Results[0].Outcome != "done" {
		return fmt.Errorf("%s: the outcome is %s", action, answer.Results[0].Outcome)
	}
	return err
}

func (h httpsGroup) post(ctx context.Context, path string, body []byte, answer any) error {
	request, err := http.NewRequestWithContext(ctx, "POST", h.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := h.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusUnprocessableEntity {
		return fmt.Errorf("%s: %s", path, bytes.TrimSpace(text))
	}
	return json.Unmarshal(text, answer)
}
