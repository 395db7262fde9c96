package deploy

import (
	"errors"
	"io"
	"os"
	"regexp"
	"testing"

	"go.yaml.in/yaml/v4"
)

// The manifest is not run by any test, so it must at least have what the tested Compose file has.
func TestKubernetesManifestHasTheComposeSettings(t *testing.T) {
	// These differ with the host names, the mount points and the published ports.
	mayDiffer := map[string]bool{"RESILVER_CLUSTER_JOIN": true, "RESILVER_SECRET_FILE": true, "MYSQL_ROOT_PASSWORD_FILE": true}
	const composeOnly = "RESILVER_PAGE_PORT"

	manifest := manifestEnvironment(t)
	for name, want := range composeEnvironment(t) {
		got, isSet := manifest[name]
		if name != composeOnly && (!isSet || want == "" || got != want && !mayDiffer[name]) {
			t.Errorf("%s is %q in databases.yaml, and %q with Compose", name, got, want)
		}
	}
}

// composeEnvironment returns a node's variables, with the values that `make image` writes to .env.
func composeEnvironment(t *testing.T) map[string]string {
	t.Helper()
	text, composeErr := os.ReadFile("compose.yaml")
	script, scriptErr := os.ReadFile("container/image.sh")
	var compose struct {
		Node struct{ Environment map[string]string } `yaml:"x-node"`
	}
	if err := errors.Join(composeErr, scriptErr, yaml.Unmarshal(text, &compose)); err != nil || len(compose.Node.Environment) == 0 {
		t.Fatalf("read the Compose settings: %v", err)
	}

	env := compose.Node.Environment
	for _, match := range regexp.MustCompile(`(?m)^\s*(RESILVER_POLICY_\w+)=(\S+)$`).FindAllSubmatch(script, -1) {
		env[string(match[1])] = string(match[2])
	}
	return env
}

func manifestEnvironment(t *testing.T) map[string]string {
	t.Helper()
	file, err := os.Open("kubernetes/databases.yaml")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()

	env := map[string]string{}
	for decoder := yaml.NewDecoder(file); ; {
		var object struct {
			Spec struct {
				Template struct {
					Spec struct {
						Containers []struct {
							Env []struct {
								Name  string
								Value any
							}
						}
					}
				}
			}
		}
		if err := decoder.Decode(&object); errors.Is(err, io.EOF) {
			return env
		} else if err != nil {
			t.Fatal(err)
		}

		for _, container := range object.Spec.Template.Spec.Containers {
			for _, variable := range container.Env {
				env[variable.Name], _ = variable.Value.(string) // Kubernetes rejects an unquoted true
			}
		}
	}
}
