-include_lib("amqp_client/include/amqp_client.hrl").
%% The name of the link's user and upstream, and the prefix of its other objects.
-define(NAME, "backlot:link").
-define(LINK, <<?NAME>>).
-define(LOST, <<?NAME ".lost">>).
-define(HOST, <<"/">>).
-define(UPSTREAM, <<"federation-upstream">>).
-define(QUEUE(Name), #resource{virtual_host = ?HOST, kind = queue, name = Name}).
-define(EXCHANGE(Name), #resource{virtual_host = ?HOST, kind = exchange, name = Name}).
