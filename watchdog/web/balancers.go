package web

import (
	"net"
	"net/http"
	"strings"

	"resilver/watchdog/drain"
)

// maxBalancerName bounds what an unauthenticated caller can make the sidecar keep and log.
const maxBalancerName = 128

// haproxyStateHeader is sent with `http-check send-state`. An example of its value is
// "UP 2/3; address=10.0.0.11; port=3306; name=writes/db1; node=lb1; weight=1/1; scur=13/22; qcur=0".
const haproxyStateHeader = "X-Haproxy-Server-State"

// balancerOf identifies the load balancer that sent a health check, so that a switchover can wait until that balancer
// has drained its connections. identified is true if the balancer names itself, in the query parameter "balancer" or in
// HAProxy's state header. drained means that the balancer no longer sends clients to this node's mysqld.
func balancerOf(r *http.Request) (balancer drain.Balancer, drained, identified bool) {
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // the listener is TCP
	named := func(kind drain.Kind, name string) drain.Balancer {
		return drain.Balancer{Kind: kind, Name: host + " " + strings.Clone(name[:min(len(name), maxBalancerName)])}
	}

	if query := r.URL.Query(); query.Get("balancer") != "" {
		return named(drain.TransactionAware, query.Get("balancer")), query.Get("drained") == "true", true
	}

	state := r.Header.Get(haproxyStateHeader)
	if state == "" {
		return drain.Balancer{}, false, false
	}
	var names []string
	for field := range strings.SplitSeq(state, "; ") {
		if strings.HasPrefix(field, "name=") || strings.HasPrefix(field, "node=") {
			names = append(names, field)
		}
	}
	return named(drain.ConnectionBased, strings.Join(names, " ")), strings.HasPrefix(state, "DOWN"), true
}
