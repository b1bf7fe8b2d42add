package main

import (
	"context"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"
)

type mongodb struct{ items *mongo.Collection }

const replicaSet = "bench"

// A MongoDB client connects to all members and sends every request to the primary.
func openMongoDB(members string, connections int) (store, error) {
	hosts := strings.Split(members, ",")
	if err := initiateReplicaSet(hosts); err != nil {
		return nil, err
	}
	client, err := mongo.Connect(options.Client().SetHosts(hosts).SetReplicaSet(replicaSet).
		SetMaxPoolSize(uint64(connections)).SetWriteConcern(writeconcern.Majority()).
		SetReadConcern(readconcern.Majority()))
	if err != nil {
		return nil, err
	}
	return mongodb{client.Database("bench").Collection("items")}, nil
}

// The first client to connect initiates the replica set.
func initiateReplicaSet(hosts []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	first, err := mongo.Connect(options.Client().SetHosts(hosts[:1]).SetDirect(true))
	if err != nil {
		return err
	}
	defer first.Disconnect(ctx)
	members := bson.A{}
	for id, host := range hosts {
		members = append(members, bson.M{"_id": id, "host": host})
	}
	command := bson.D{{Key: "replSetInitiate", Value: bson.M{"_id": replicaSet, "members": members}}}
	err = first.Database("admin").RunCommand(ctx, command).Err()
	if failure, ok := err.(mongo.CommandError); ok && failure.Name == "AlreadyInitialized" {
		return nil
	}
	return err
}

func (s mongodb) put(ctx context.Context, key string, value []byte) error {
	item := bson.M{"_id": key, "value": value}
	_, err := s.items.ReplaceOne(ctx, bson.M{"_id": key}, item, options.Replace().SetUpsert(true))
	return err
}

func (s mongodb) get(ctx context.Context, key string) ([]byte, error) {
	var item struct{ Value []byte }
	err := s.items.FindOne(ctx, bson.M{"_id": key}).Decode(&item)
	return item.Value, err
}
