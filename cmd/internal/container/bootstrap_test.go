package container

import "testing"

func TestOnlyTheWordNoneDisablesTheEntrypoint(t *testing.T) {
	for value, want := range map[string]string{"none": "", "/start.sh": "/start.sh", "/init-tls-none": "/init-tls-none"} {
		if got := findEntrypoint(func(string) string { return value }); got != want {
			t.Errorf("%s=%s selects %q, want %q", entrypointVariable, value, got, want)
		}
	}
}
