// Exercises the lifecycle of a subject with franz-go's client of the registry, and prints what it has seen as JSON.
// Usage: registry URL SUBJECT FORMAT SCHEMA
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/sr"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, subject := context.Background(), os.Args[2]
	client := must(sr.NewClient(sr.URLs(os.Args[1])))
	schema := sr.Schema{Schema: os.Args[4]}
	must(0, schema.Type.UnmarshalText([]byte(os.Args[3])))

	created := must(client.CreateSchema(ctx, subject, schema))
	level := client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, subject)[0]
	seen := map[string]any{
		"version":    created.Version,
		"found":      must(client.LookupSchema(ctx, subject, schema)).ID == created.ID,
		"format":     must(client.SchemaByID(ctx, created.ID)).Type.String(),
		"level":      must(level.Level, level.Err).String(),
		"compatible": must(client.CheckCompatibility(ctx, subject, -1, schema)).Is,
		"deleted":    must(client.DeleteSubject(ctx, subject, sr.SoftDelete)),
	}
	var refusal *sr.ResponseError
	if _, err := client.SchemaByVersion(ctx, subject, -1); errors.As(err, &refusal) {
		seen["error"] = refusal.ErrorCode
	}
	must(0, json.NewEncoder(os.Stdout).Encode(seen))
}
