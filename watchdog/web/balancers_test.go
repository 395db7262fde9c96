package web

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/drain"
)

func TestBalancersTakePartInADrain(t *testing.T) {
	haproxy := func(state string) func(*http.Request) {
		return func(r *http.Request) {
			r.Header.Set(haproxyStateHeader, state+"; address=10.0.0.11; port=3306; name=writes/db1; node=lb1; weight=1/1; scur=13/22; qcur=0")
		}
	}
	query := func(text string) func(*http.Request) { return func(r *http.Request) { r.URL.RawQuery = text } }

	for _, test := range []struct {
		kind       drain.Kind
		name       string
		busy, done func(*http.Request)
	}{
		{drain.TransactionAware, "127.0.0.1 app1", query("balancer=app1"), query("balancer=app1&drained=true")},
		{drain.ConnectionBased, "127.0.0.1 name=writes/db1 node=lb1", haproxy("UP 2/3"), haproxy("DOWN")},
	} {
		n := &fakeNode{}
		url := "http://" + startServer(t, n, "").listener.Addr().String() + "/primary"
		if answer := request(t, client(), "GET", url, test.busy); strings.Contains(answer, "draining") {
			t.Errorf("before the announcement: %s", answer)
		}

		n.drain.Announce()
		if answer := request(t, client(), "GET", url, nil); !strings.Contains(answer, `"draining":true`) {
			t.Errorf("after the announcement: %s", answer)
		}
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		if late := n.drain.Await(expired, test.kind); !slices.Equal(late, []string{test.name}) {
			t.Errorf("the drain waits for %q, want %q", late, test.name)
		}

		finished := make(chan struct{})
		go func() {
			defer close(finished)
			n.drain.Await(t.Context(), test.kind)
		}()
		// Keep reporting, so that the wait cannot end because the balancer is forgotten.
		for deadline, waiting := time.Now().Add(10*time.Second), true; waiting; {
			request(t, client(), "GET", url, test.done)
			select {
			case <-finished:
				waiting = false
			case <-time.After(10 * time.Millisecond):
				if time.Now().After(deadline) {
					t.Fatalf("the drain still waits for %s", test.name)
				}
			}
		}
	}
}
