package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/ostraka-db/ostraka/client"
)

func ExampleWithPassword() {
	ctx := context.Background()
	c, err := client.New(ctx, []string{"db1:7400"},
		client.WithTLSFiles("certs/ca.crt", "", ""), client.WithPassword("alice", os.Getenv("OSTRAKA_PASSWORD")))
	if err != nil {
		log.Fatal(err) // client.ErrUnauthenticated for a wrong password
	}
	defer c.Close()
	if _, err := c.Get(ctx, []byte("payroll/7")); errors.Is(err, client.ErrPermissionDenied) {
		fmt.Println("none of alice's roles may read that")
	}
}

// Every step is idempotent, so a deployment can run all of them each time.
func ExampleAdmin_EnableAuth() {
	ctx := context.Background()
	admin, err := client.NewAdmin([]string{"db1:7400"}, client.WithCertsDir("certs", "root"))
	if err != nil {
		log.Fatal(err)
	}
	defer admin.Close()
	shop := client.Role{Name: "shop", Read: []string{"shop/", "config/"}, Write: []string{"shop/"}}
	if _, err := admin.AddRole(ctx, shop); err != nil {
		log.Fatal(err)
	}
	if _, err := admin.AddUser(ctx, "alice", os.Getenv("ALICE_PASSWORD"), "shop"); err != nil {
		log.Fatal(err)
	}
	if _, err := admin.EnableAuth(ctx); err != nil {
		log.Fatal(err)
	}
}
