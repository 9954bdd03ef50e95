package billing;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.messaging.handler.annotation.SendTo;
import org.springframework.util.backoff.FixedBackOff;

/** Copies orders to invoices. Every 25th order fails with a stack trace of more than 64 KiB. */
@SpringBootApplication
public class Billing {
    public static void main(String[] args) {
        SpringApplication.run(Billing.class, args);
    }

    @Bean
    DefaultErrorHandler deadLetters(KafkaTemplate<?, ?> template) {
        return new DefaultErrorHandler(new DeadLetterPublishingRecoverer(template), new FixedBackOff(0, 0));
    }

    @KafkaListener(topics = "orders")
    @SendTo("invoices")
    String bill(String order) {
        if (Integer.parseInt(order) % 25 == 0) {
            failBelowAsManyFramesAsTheFiltersAndProxiesOfALargeApplication(1000);
        }
        return order;
    }

    static void failBelowAsManyFramesAsTheFiltersAndProxiesOfALargeApplication(int frames) {
        if (frames == 0) {
            throw new IllegalStateException("this order has no price");
        }
        failBelowAsManyFramesAsTheFiltersAndProxiesOfALargeApplication(frames - 1);
    }
}
