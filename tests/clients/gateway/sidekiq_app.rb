# A Sidekiq application for `sidekiq -r`. As a program, it is the producer.
require "sidekiq"

$stdout.sync = true
# Debian pairs Sidekiq 6.4 with a client library that deprecates some of its calls.
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::ERROR
Sidekiq.redis = {url: "#{ENV.fetch("REDIS_URL")}/3", network_timeout: 35}

class Job
  include Sidekiq::Worker

  def perform(number)
    $stdout.write("ran #{number}\n")
  end
end

unless Sidekiq.server?
  (0..).each do |number|
    sleep 0.2 while number % 5 == 0 && Sidekiq.redis { |it| it.llen("queue:default") } > 2
    Job.perform_async(number)
    puts "accepted #{number}"
  rescue Redis::BaseError => error
    puts error.inspect
  ensure
    sleep 0.08
  end
end
