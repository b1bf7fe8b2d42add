package shop;

import io.dynamokv.DynamoClient;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

@SpringBootApplication
public class ShopApplication {
  public static void main(String[] args) {
    SpringApplication.run(ShopApplication.class, args);
  }

  /** All threads share this client. Spring closes it when the application stops. */
  @Bean
  DynamoClient dynamoClient() {
    return DynamoClient.fromBinding();
  }
}
