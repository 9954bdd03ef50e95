package com.example.billing;

import io.github.waxwingmq.client.GroupSettings;
import io.github.waxwingmq.client.TopicSettings;
import io.github.waxwingmq.spring.WaxwingGroup;
import io.github.waxwingmq.spring.WaxwingTopic;
import java.time.Duration;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** A worker with retries, dead letters and order by key. It finds the broker and its certificate as the CLI does. */
@SpringBootApplication
public class BillingApplication {
    static void main(String[] args) {
        SpringApplication.run(BillingApplication.class, args);
    }

    @Bean
    WaxwingTopic jobs() {
        return new WaxwingTopic("jobs", TopicSettings.defaults().queue(true));
    }

    @Bean
    WaxwingGroup workers() {
        GroupSettings settings = GroupSettings.forTopics("jobs")
                .order(io.github.waxwingmq.client.Order.KEY)
                .maxDeliver(3)
                .backoff(Duration.ofSeconds(1))
                .deadLetter("jobs.dead");
        return new WaxwingGroup("workers", settings);
    }
}
