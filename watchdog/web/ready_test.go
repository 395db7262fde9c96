package web

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"resilver/watchdog/drain"
)

func (n *fakeNode) WhyNotJoined() string { return "" }

type joiningNode struct{ *fakeNode }

func (joiningNode) WhyNotJoined() string { return "db2 has just started" }

func TestOnlyReadyWaitsUntilTheNodeHasJoined(t *testing.T) {
	mux := http.NewServeMux()
	Options{Node: joiningNode{&fakeNode{}}, Drain: &drain.Coordinator{}}.registerHealthChecks(mux)
	for path, want := range map[string]int{"/ready": http.StatusServiceUnavailable, "/replica": http.StatusOK} {
		response := httptest.NewRecorder()
		mux.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
		if response.Code != want {
			t.Errorf("%s: %d %s", path, response.Code, response.Body)
		}
	}
}
