package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"
)

// callerSocketEnv makes the test binary act as a client of that socket, so that it can be run as another user.
const callerSocketEnv = "RESILVER_TEST_ADMIN_SOCKET"

func TestMain(m *testing.M) {
	if socket := os.Getenv(callerSocketEnv); socket != "" {
		printPermissions(socket)
		return
	}
	goleak.VerifyTestMain(m)
}

// printPermissions prints which requests the socket lets this process make.
func printPermissions(socket string) {
	answer := map[string]string{}
	c, err := Dial(socket)
	answer["dial"] = outcomeOf(err)
	if err == nil {
		_, err := c.Status(context.Background())
		answer["read"] = outcomeOf(err)
		answer["write"] = outcomeOf(c.Pause(context.Background(), PauseRequest{Reason: "a test"}))
	}
	_ = json.NewEncoder(os.Stdout).Encode(answer)
}

func outcomeOf(err error) string {
	var e *Error
	var u *UnreachableError
	switch {
	case err == nil:
		return "ok"
	case errors.As(err, &e):
		return string(e.Code)
	case errors.As(err, &u):
		return "unreachable"
	}
	return fmt.Sprint(err)
}
