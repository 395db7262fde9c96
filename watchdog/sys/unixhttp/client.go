package unixhttp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
)

// maxAnswer bounds what Ask reads, in bytes.
const maxAnswer = 32 << 20

// Ask sends a request to the server at a socket, with in as JSON unless it is nil,
// and returns the status and the body of its answer. An error means that there is
// none.
func Ask(ctx context.Context, socket, method, route string, in any) (status int, answer []byte, err error) {
	var body io.Reader
	if in != nil {
		data, err := json.Marshal(in)
		if err != nil {
			return 0, nil, err
		}
		body = bytes.NewReader(data)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://resilver"+route, body)
	if err != nil {
		return 0, nil, err
	}
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", socket)
		},
	}}
	res, err := client.Do(req)
	if err != nil {
		var call *url.Error
		if errors.As(err, &call) { // its words name a request that tells the operator nothing
			err = call.Err
		}
		return 0, nil, err
	}
	defer func() { _ = res.Body.Close() }()
	answer, err = io.ReadAll(io.LimitReader(res.Body, maxAnswer))
	return res.StatusCode, answer, err
}
