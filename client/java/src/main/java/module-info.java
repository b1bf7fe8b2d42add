/** The client for DynamoKV. Start with {@link io.dynamokv.DynamoClient}. */
module io.dynamokv {
  requires transitive com.google.gson;
  requires transitive okhttp3;

  exports io.dynamokv;
}
