//go:build linux

package deploy

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestComposeFormsACluster(t *testing.T) {
	t.Parallel()
	var file struct {
		Services map[string]struct {
			Command, Volumes []string
			Environment      map[string]string
			Healthcheck      struct{ Test []string }
		}
	}
	check(t, yaml.Unmarshal(readFile(t, "compose.yaml"), &file))
	e := newEngine(t)
	containers := make(map[string]container)
	for name, service := range file.Services {
		c := container{net: e.addHost(name)}
		for variable, value := range service.Environment {
			c.env = append(c.env, variable+"="+value)
		}
		for _, volume := range service.Volumes {
			_, target, _ := strings.Cut(volume, ":")
			c.mounts = append(c.mounts, e.imageVolume(target))
		}
		containers[name] = e.withArgs(c, service.Command...)
	}
	nodes := make(map[string]*process)
	for name, c := range containers {
		nodes[name] = e.start(c)
	}
	for name, c := range containers {
		c.line = file.Services[name].Healthcheck.Test[1:] // after CMD
		eventually(t, name+" is healthy", func() error { _, err := e.run(c); return err })
	}

	e.cli(containers["n1"]).awaitNodes(t, 3)
	e.cli(containers["n1"]).writeKeys(t)
	nodes["n1"].stop()
	e.cli(containers["n2"]).checkKeys(t)
}
